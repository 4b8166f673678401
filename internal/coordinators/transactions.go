package coordinators

import (
	"context"
	"math"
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
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/protocol"
)

// TransactionsTopic is the topic that has the state of transactions.
const TransactionsTopic = node.TransactionsTopic

// maxTransactionBytes limits a batch of that topic. A record has all partitions of a
// transaction.
const maxTransactionBytes = 16 << 20

// Transactions has the transaction coordinators of this node.
type Transactions struct {
	*Runner[*transaction.Machine]
	markers          *markerSender
	markerWriters    map[string]func(context.Context, Marker) error // by topic
	joins            peercall.Outbox[joinQuestion]
	batches, records prometheus.Counter
	count            *prometheus.Desc
}

// NewTransactions returns the transaction coordinators, which do nothing before Run. Markers for
// offsets go to groups.
func NewTransactions(cfg Config, groups *Groups) *Transactions {
	t := &Transactions{
		markerWriters: map[string]func(context.Context, Marker) error{OffsetsTopic: groups.writeOffsetsMarker},
		batches: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fanfold_transaction_state_batches_total", Help: "Batches of transactions' states that were written.",
		}),
		records: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fanfold_transaction_state_records_total", Help: "States of transactions that were written.",
		}),
	}
	t.joins.Most, t.joins.Send = mostJoins, t.askJoins
	t.count = prometheus.NewDesc("fanfold_transactions", "Transactional ids that this node coordinates.", []string{"state"}, nil)
	if cfg.Registerer != nil {
		cfg.Registerer.MustRegister(t.batches, t.records, t)
	}
	t.Runner = NewRunner(cfg, Kind[*transaction.Machine]{
		Topic: TransactionsTopic, MaxBatchBytes: maxTransactionBytes, Call: t.mark,
		Shard: func() shard.Config[*transaction.Machine] {
			return shard.Config[*transaction.Machine]{
				New:   func() *transaction.Machine { return transaction.New(t.settings) },
				Holds: "transactions", Batches: t.batches, Records: t.records,
			}
		},
		Create: func(set *configs.Settings) cluster.TopicSpec {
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
	t.markers = &markerSender{Transactions: t}
	t.markers.remote.Most, t.markers.remote.Send = mostMarkers, t.markers.request
	cfg.Peers.Handle(t.answerPeer, peercall.WriteMarkers, peercall.AddToTransactions)
	peercall.HandleAsLeader(cfg.Peers, peercall.TransactionOpen, t.answerOpen)
	return t
}

// HandleMarkers has the markers for a topic passed to write. It is for a topic that only its state
// machine may write to, and is called before Run. [Transactions.WriteMarker] lists the errors.
func (t *Transactions) HandleMarkers(topic string, write func(context.Context, Marker) error) {
	t.markerWriters[topic] = write
}

func (t *Transactions) settings() transaction.Settings {
	set := t.host.Settings().Transactions
	idExpiration := units.Millis(int64(set.IDExpirationMillis))
	if !t.host.Clock().MayDelete() {
		idExpiration = math.MaxInt64
	}
	return transaction.Settings{
		MaxTimeout:         units.Millis(int64(set.MaxTimeoutMillis)),
		AbortInterval:      units.Millis(int64(set.AbortIntervalMillis)),
		IDExpiration:       idExpiration,
		ExpirationInterval: units.Millis(int64(set.ExpirationIntervalMillis)),
	}
}

// TransactionStep is a request to the coordinator of a transactional id. If the coordinator
// needs a new producer id, it is called again with one. Before that, newID is -1.
type TransactionStep func(m *transaction.Machine, now time.Time, t machine.Token, newID int64, out *machine.Effects)

// Ask passes a request to this node's coordinator, and waits for the answer. The error is set
// if another node has to be asked, or later.
func (t *Transactions) Ask(ctx context.Context, id string, step TransactionStep) (transaction.Answer, *kerr.Error) {
	newID := int64(-1)
	for {
		got, refused := Await(ctx, func(token machine.Token) {
			t.Shards.Submit(id, shard.Request[*transaction.Machine]{Token: token, Urgent: true,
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
		if newID, err = t.node.AllocateProducerID(ctx); err != nil {
			t.host.Log.Info("a transactional producer got no new id", "cause", err)
			return transaction.Answer{}, kerr.CoordinatorLoadInProgress // clients try again
		}
	}
}

// confirm returns nil if this node is still the coordinator of a transactional id.
func (t *Transactions) confirm(ctx context.Context, id string) *kerr.Error {
	_, err := Await(ctx, func(token machine.Token) {
		t.Shards.Submit(id, shard.Request[*transaction.Machine]{Token: token,
			Read: func(_ *transaction.Machine, out *machine.Effects) { out.Answer(token, nil) },
		})
	})
	return err
}

// Find returns what this node's coordinator knows of a transactional id.
func (t *Transactions) Find(ctx context.Context, id string) (transaction.Info, *kerr.Error) {
	answer, err := Await(ctx, func(token machine.Token) {
		t.Shards.Submit(id, shard.Request[*transaction.Machine]{Token: token, Unconfirmed: true, Read: func(m *transaction.Machine, out *machine.Effects) {
			if info, ok := m.Find(id); ok {
				out.Answer(token, info)
			} else {
				out.Answer(token, nil)
			}
		}})
	})
	info, ok := answer.(transaction.Info)
	if err == nil && !ok {
		err = kerr.TransactionalIDNotFound
	}
	return info, err
}

// CheckID returns why a request with this transactional id is not served, or nil.
func (t *Transactions) CheckID(id string) error {
	if id == "" {
		return protocol.Errorf(kerr.InvalidRequest, "the transactional id is empty")
	}
	return nil
}

// FencedCode returns the error code for an older producer. Clients of old versions do not know
// PRODUCER_FENCED.
func FencedCode(err *kerr.Error, known bool) int16 {
	switch {
	case err == nil:
		return 0
	case err == kerr.ProducerFenced && !known:
		return kerr.InvalidProducerEpoch.Code
	}
	return err.Code
}

// Describe names the metrics (prometheus.Collector).
func (t *Transactions) Describe(ch chan<- *prometheus.Desc) { ch <- t.count }

// Collect reads the metrics (prometheus.Collector).
func (t *Transactions) Collect(ch chan<- prometheus.Metric) {
	counts := map[string]int{}
	for _, name := range transaction.StateNames() {
		counts[name] = 0
	}
	for _, one := range t.Shards.All() {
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
