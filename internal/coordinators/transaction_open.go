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
	if t.node.Image().FeatureLevel() < node.CheckedAbortsLevel {
		return nil
	}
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
		t.peers.AskLeader(ctx, openAsk(topic.ID, i, m), func(a peercall.LeaderAnswer, err error) {
			if leader := t.node.Leader(topic.ID, i).Node; err != nil && (leader < 0 || !t.node.Alive(leader)) {
				err = nil
			} else if a.Number != 0 {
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

// openAsk asks the leader of a partition of __transaction_state about a marker's transaction. The
// marker's topic takes the place of the group, its producer that of the offset, and its partition
// is the other number. In the answer, 1 or 0 takes the place of the high watermark.
func openAsk(topic [16]byte, coordinator int32, m Marker) peercall.LeaderRequest {
	return peercall.LeaderRequest{
		Call: peercall.TransactionOpen, Key: peercall.Key{Group: m.Topic, Topic: topic, Partition: coordinator},
		Offset: m.ProducerID, Number: int64(m.Partition),
	}
}

// answerOpen answers an openAsk.
func (t *Transactions) answerOpen(a peercall.LeaderRequest, _ node.Replica, done func(peercall.LeaderAnswer, error)) {
	one := t.Shards.At(int(a.Key.Partition))
	if one == nil {
		done(peercall.LeaderAnswer{}, kerr.NotCoordinator)
		return
	}
	token := &Callback{Done: func(answer any, err *kerr.Error) {
		open, _ := answer.(peercall.LeaderAnswer)
		done(open, AsError(err))
	}}
	has := func(p stored.TransactionPartitions) bool {
		return p.Topic == a.Key.Group && slices.Contains(p.Partitions, int32(a.Number))
	}
	one.Submit(shard.Request[*transaction.Machine]{Token: token, Read: func(m *transaction.Machine, out *machine.Effects) {
		var open peercall.LeaderAnswer
		for i := range m.All {
			if i.Producer.ID == a.Offset && i.Open() && slices.ContainsFunc(i.Partitions, has) {
				open.Number = 1
			}
		}
		out.Answer(token, open)
	}})
}
