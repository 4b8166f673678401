package node

import (
	"math"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
)

// MirrorReplica is a Replica that can be a mirror, as *partition.Partition can. That type documents the methods.
type MirrorReplica interface {
	ProduceCopy(batch []byte, tag int, sink partition.ProduceSink)
	FollowStart(offset int64, done func(lowWatermark int64, err error))
}

// AsMirror returns an error if another program has replicas of its own.
func AsMirror(r Replica) (MirrorReplica, error) {
	if mirror, ok := r.(MirrorReplica); ok {
		return mirror, nil
	}
	return nil, protocol.Errorf(kerr.InvalidRequest, "this broker has no mirrors")
}

// mirrorCheck tells a replica whether its topic is a mirror. It reads the metadata and not the replica's configs, so
// that a promotion holds as soon as the node knows of it.
type mirrorCheck struct {
	machine *cluster.Machine
	topic   string
	known   atomic.Uint64 // twice the index of an image, plus 1 if the topic is a mirror there
}

func (c *mirrorCheck) isMirror() bool {
	image := c.machine.Image()
	known := c.known.Load()
	if known>>1 != image.Index() {
		known = image.Index() << 1
		if image.IsMirror(c.topic) {
			known++
		}
		c.known.Store(known)
	}
	return known&1 == 1
}

// unfinishedAtSource returns the oldest job of a mirror that a queue of its source has not finished, or math.MaxInt64.
// The queue comes only with the promotion, and compaction must not remove its jobs before.
func unfinishedAtSource(image *cluster.Image, t *cluster.Topic, partition int32) int64 {
	d, _ := image.Definition(mirrorwire.StatePrefix + t.Name)
	state, err := mirrorwire.ParseState(d.Value)
	if err != nil || !state.Progress.QueuesKnown {
		return 0
	}
	from := int64(math.MaxInt64)
	for _, q := range state.Progress.Queues {
		if int(partition) >= len(q.Starts) {
			return 0
		}
		from = min(from, max(q.Starts[partition], 0))
	}
	return from
}
