package broker

import (
	"context"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/protocol"
)

// transactionsTopic is the topic that has the state of transactions.
const transactionsTopic = node.TransactionsTopic

// maxTransactionBytes limits a batch of that topic. A record has all partitions of a
// transaction.
const maxTransactionBytes = 16 << 20

// transactions has the transaction coordinators of this node.
type transactions struct {
	*coordinators[*transaction.Machine]
	markers          *markerSender
	joins            outbox[joinQuestion]
	batches, records prometheus.Counter
	count            *prometheus.Desc
}

func newTransactions(s *Server) *transactions {
	t := &transactions{
		markers: newMarkerSender(s),
		batches: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fanfold_transaction_state_batches_total", Help: "Batches of transactions' states that were written.",
		}),
		records: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fanfold_transaction_state_records_total", Help: "States of transactions that were written.",
		}),
	}
	t.joins.most, t.joins.send = mostJoins, t.askJoins
	t.count = prometheus.NewDesc("fanfold_transactions", "Transactional ids that this node coordinates.", []string{"state"}, nil)
	if s.cfg.Registerer != nil {
		s.cfg.Registerer.MustRegister(t.batches, t.records, t)
	}
	t.coordinators = newCoordinators(s, coordinatorKind[*transaction.Machine]{
		topic: transactionsTopic, maxBatchBytes: maxTransactionBytes, call: t.mark,
		shard: func() shard.Config[*transaction.Machine] {
			return shard.Config[*transaction.Machine]{
				New:   func() *transaction.Machine { return transaction.New(t.settings) },
				Holds: "transactions", Batches: t.batches, Records: t.records,
			}
		},
		create: func(set *configs.Settings) cluster.TopicSpec {
			return cluster.TopicSpec{
				Partitions: set.Transactions.TopicPartitions, ReplicationFactor: set.Transactions.TopicReplication,
				Configs: map[string]string{
					"cleanup.policy": "compact", "compression.type": "uncompressed",
					"segment.bytes":       strconv.Itoa(int(set.Transactions.TopicSegmentBytes)),
					"min.insync.replicas": strconv.Itoa(int(set.Transactions.TopicMinInsync)),
				},
			}
		},
	})
	return t
}

// run runs this node's coordinators until the server closes.
func (t *transactions) run() {
	defer t.markers.cancel()
	t.coordinators.run()
}

func (t *transactions) settings() transaction.Settings {
	set := t.srv.settings().Transactions
	return transaction.Settings{
		MaxTimeout:         units.Millis(int64(set.MaxTimeoutMillis)),
		AbortInterval:      units.Millis(int64(set.AbortIntervalMillis)),
		IDExpiration:       units.Millis(int64(set.IDExpirationMillis)),
		ExpirationInterval: units.Millis(int64(set.ExpirationIntervalMillis)),
	}
}

// on reports whether all nodes of the cluster know transactions.
func (t *transactions) on() bool {
	return t.srv.node.Image().FeatureLevel() >= node.TransactionsLevel
}

// transactionStep is a request to the coordinator of a transactional id. If the coordinator
// needs a new producer id, it is called again with one. Before that, newID is -1.
type transactionStep func(m *transaction.Machine, now time.Time, t machine.Token, newID int64, out *machine.Effects)

// ask passes a request to this node's coordinator, and waits for the answer. The error is set
// if another node has to be asked, or later.
func (t *transactions) ask(ctx context.Context, id string, step transactionStep) (transaction.Answer, *kerr.Error) {
	newID := int64(-1)
	for {
		got, refused := await(ctx, func(token machine.Token) {
			t.shards.Submit(id, shard.Request[*transaction.Machine]{Token: token, Urgent: true,
				Step: func(m *transaction.Machine, now time.Time, out *machine.Effects) { step(m, now, token, newID, out) },
			})
		})
		if refused != nil {
			return transaction.Answer{}, refused
		}
		answer := got.(transaction.Answer)
		if answer.Err != nil && answer.Err != kerr.ConcurrentTransactions {
			// A refusal writes nothing. So it may come from a node that was replaced without knowing.
			if outdated := t.confirm(ctx, id); outdated != nil {
				return transaction.Answer{}, outdated
			}
		}
		if !answer.NeedsID {
			return answer, answer.Err
		}
		var err error
		if newID, err = t.srv.node.AllocateProducerID(ctx); err != nil {
			t.srv.log.Info("a transactional producer got no new id", "cause", err)
			return transaction.Answer{}, kerr.CoordinatorLoadInProgress // clients try again
		}
	}
}

// confirm returns nil if this node is still the coordinator of a transactional id.
func (t *transactions) confirm(ctx context.Context, id string) *kerr.Error {
	_, err := await(ctx, func(token machine.Token) {
		t.shards.Submit(id, shard.Request[*transaction.Machine]{Token: token,
			Read: func(_ *transaction.Machine, out *machine.Effects) { out.Answer(token, nil) },
		})
	})
	return err
}

// checkTransactional returns why a request with this transactional id is not served, or nil.
func (t *transactions) checkTransactional(id string) error {
	switch {
	case !t.on():
		return protocol.Errorf(kerr.UnsupportedVersion, "transactions begin when every node of the cluster runs a release that knows them")
	case id == "":
		return protocol.Errorf(kerr.InvalidRequest, "the transactional id is empty")
	}
	return nil
}

// fencedCode returns the error code for an older producer. Clients of old versions do not know
// PRODUCER_FENCED.
func fencedCode(err *kerr.Error, known bool) int16 {
	switch {
	case err == nil:
		return 0
	case err == kerr.ProducerFenced && !known:
		return kerr.InvalidProducerEpoch.Code
	}
	return err.Code
}

// Describe names the metrics (prometheus.Collector).
func (t *transactions) Describe(ch chan<- *prometheus.Desc) { ch <- t.count }

// Collect reads the metrics (prometheus.Collector).
func (t *transactions) Collect(ch chan<- prometheus.Metric) {
	counts := map[string]int{}
	for _, name := range transaction.StateNames() {
		counts[name] = 0
	}
	for _, one := range t.shards.All() {
		one.View(func(m *transaction.Machine) {
			for i := range m.All {
				counts[i.State.String()]++
			}
		})
	}
	for name, n := range counts {
		ch <- prometheus.MustNewConstMetric(t.count, prometheus.GaugeValue, float64(n), name)
	}
}
