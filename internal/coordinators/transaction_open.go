package coordinators

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/protocol"
)

// An administrator's marker ends a transaction in one partition. If the transaction is healthy, its
// other partitions may still commit, and it is torn. The administrator may not be allowed to see
// the transaction. So the broker asks the coordinators itself. A marker names no transactional id,
// so it asks all of them.

// openWait is how long to wait for coordinators that are being elected.
const openWait = 3 * time.Second

// CheckNotOpen returns an error if a coordinator has the marker's transaction open, or does not
// answer. It leaves out coordinators that no living node runs: Kafka's tool is the way to free
// readers while a coordinator is away.
func (t *Transactions) CheckNotOpen(ctx context.Context, m Marker) error {
	if _, err := host.TopicByName(t.node.Image(), m.Topic); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, openWait)
	defer cancel()
	if _, err := t.host.TopicExists(ctx, TransactionsTopic); err != nil {
		return err
	}
	topic := t.node.Image().Topic(TransactionsTopic)
	if topic == nil {
		return nil
	}
	results := make(chan error, len(topic.Partitions))
	for i := range int32(len(topic.Partitions)) {
		req := peercall.TransactionOpenRequest{
			Key: peercall.Key{Topic: topic.ID, Partition: i}, Producer: m.ProducerID, MarkerTopic: m.Topic, MarkerPartition: m.Partition,
		}
		peercall.AskLeader(ctx, t.peers, peercall.TransactionOpen, req, func(a peercall.TransactionOpenAnswer, err error) {
			if leader := t.node.Leader(topic.ID, i).Node; err != nil && (leader < 0 || !t.node.Alive(leader)) {
				err = nil
			} else if a.Open {
				err = protocol.Errorf(kerr.InvalidTxnState, "the transaction does not hang: its coordinator has it open, and will end it")
			}
			results <- err
		})
	}
	for range topic.Partitions {
		if err := <-results; err != nil {
			return err
		}
	}
	return nil
}

// answerOpen answers peercall.TransactionOpen.
func (t *Transactions) answerOpen(a peercall.TransactionOpenRequest, _ node.Replica, done func(peercall.TransactionOpenAnswer, error)) {
	one := t.Shards.At(int(a.Partition))
	if one == nil {
		done(peercall.TransactionOpenAnswer{}, kerr.NotCoordinator)
		return
	}
	token := &Callback{Done: func(answer any, err *kerr.Error) {
		open, _ := answer.(peercall.TransactionOpenAnswer)
		done(open, AsError(err))
	}}
	has := func(p stored.TransactionPartitions) bool {
		return p.Topic == a.MarkerTopic && slices.Contains(p.Partitions, a.MarkerPartition)
	}
	one.Submit(shard.Request[*transaction.Machine]{Token: token, Read: func(m *transaction.Machine, out *machine.Effects) {
		var open peercall.TransactionOpenAnswer
		for i := range m.All {
			if i.Producer.ID == a.Producer && i.Open() && slices.ContainsFunc(i.Partitions, has) {
				open.Open = true
			}
		}
		out.Answer(token, open)
	}})
}
