package queue

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/testing/queuerig"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
)

// handingOver is a node whose replica stamps the first batch, and then drops it as in a handover.
type handingOver struct {
	*node.Node
	first []byte
}

func (n *handingOver) Replica(topic [16]byte, number int32) (node.Replica, error) {
	r, err := n.Node.Replica(topic, number)
	return droppingReplica{r, n}, err
}

type droppingReplica struct {
	node.Replica
	of *handingOver
}

func (r droppingReplica) Produce(batch []byte, acks int16, tag int, sink partition.ProduceSink) {
	if r.of.first != nil {
		r.Replica.Produce(batch, acks, tag, sink)
		return
	}
	r.of.first = batch
	record.SetLogAppendTime(batch, 1)
	sink.Produced(tag, partition.ProduceResult{NotStored: true, Err: kerr.NotLeaderForPartition})
	sink.Released(tag)
}

func TestPublishRepeatsTheBatchAsItWasBuilt(t *testing.T) {
	n := &handingOver{Node: queuerig.OpenNode(t)}
	s := newService(n, queuerig.New(t, n))
	topic := queuerig.CreateTopic(t, s.host, "jobs", 1)
	b, err := record.NewBuilder(record.None, 0)
	must(t, err)
	b.Append(time.Now().UnixMilli(), nil, []byte("job"), nil)
	batch, err := b.Build(nil)
	must(t, err)
	queuerig.Eventually(t, "the partition is served", func() bool {
		r, err := s.host.ReplicaByID(topic.ID, 0)
		return err == nil && r.Serving() && s.HasLeader(topic.ID, 0)
	})
	_, err = s.Publish(t.Context(), peercall.PublishRequest{Key: peercall.Key{Topic: topic.ID}, Batch: batch})
	must(t, err)
	if &n.first[0] != &batch[0] {
		t.Error("the first attempt has copied the batch")
	}
}
