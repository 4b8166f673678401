package broker

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol"
)

// An administrator's marker ends a transaction in one partition. If the transaction is healthy, its
// other partitions may still commit, and it is torn. The administrator may not be allowed to see
// the transaction. So the broker asks the coordinators itself. A marker names no transactional id,
// so it asks all of them.

// openWait is how long to wait for coordinators that are being elected.
const openWait = 3 * time.Second

// checkNotOpen returns an error if a coordinator has the marker's transaction open, or does not
// answer. It leaves out coordinators that no living node runs: Kafka's tool is the way to free
// readers while a coordinator is away.
func (t *transactions) checkNotOpen(ctx context.Context, m marker) error {
	s := t.srv
	if s.node.Image().FeatureLevel() < node.CheckedAbortsLevel {
		return nil
	}
	if _, err := topicByName(s.node.Image(), m.topic); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, openWait)
	defer cancel()
	if _, err := s.topicExists(ctx, transactionsTopic); err != nil {
		return err
	}
	topic := s.node.Image().Topic(transactionsTopic)
	if topic == nil {
		return nil
	}
	results := make(chan error, len(topic.Partitions))
	for i := range int32(len(topic.Partitions)) {
		s.askLeader(ctx, openAsk(topic.ID, i, m), func(a leaderAnswer, err error) {
			if leader := s.node.Leader(topic.ID, i).Node; err != nil && (leader < 0 || !s.node.Alive(leader)) {
				err = nil
			} else if a.end != 0 {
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
func openAsk(topic [16]byte, coordinator int32, m marker) leaderAsk {
	return leaderAsk{
		kind: leaderTransaction, key: share.Key{Group: m.topic, Topic: topic, Partition: coordinator},
		offset: m.producerID, number: int64(m.partition),
	}
}

// answerOpen answers an openAsk.
func (t *transactions) answerOpen(a leaderAsk, done func(leaderAnswer, error)) {
	one := t.shards.At(int(a.key.Partition))
	if one == nil {
		done(leaderAnswer{}, kerr.NotCoordinator)
		return
	}
	token := &shareToken{func(answer any, err *kerr.Error) {
		open, _ := answer.(leaderAnswer)
		done(open, asError(err))
	}}
	has := func(p stored.TransactionPartitions) bool {
		return p.Topic == a.key.Group && slices.Contains(p.Partitions, int32(a.number))
	}
	one.Submit(shard.Request[*transaction.Machine]{Token: token, Read: func(m *transaction.Machine, out *machine.Effects) {
		var open leaderAnswer
		for i := range m.All {
			if i.Producer.ID == a.offset && i.Open() && slices.ContainsFunc(i.Partitions, has) {
				open.end = 1
			}
		}
		out.Answer(token, open)
	}})
}
