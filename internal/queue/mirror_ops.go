package queue

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharestate"
	"github.com/fanfold/fanfold/protocol"
)

// These are the operations with which a mirror reads the states of queues at its source, and stores them at its target.

// StateCopiesLevel is the feature level that they need.
const StateCopiesLevel = 13

// CopiesStates reports whether the cluster has reached StateCopiesLevel.
func (s *Service) CopiesStates() bool { return s.node.Image().FeatureLevel() >= StateCopiesLevel }

// MirrorOp runs an operation at the node that has its data. The caller has checked the topic, the partition and the ACLs.
// The result has about maxBytes at most.
func (s *Service) MirrorOp(ctx context.Context, op *mirrorwire.QueueOp, maxBytes int) (result mirrorwire.QueueResult, _ error) {
	if op.WriteIDs != nil {
		return result, s.writeIDs(ctx, op)
	}
	at, exists, err := s.internalPartitionOf(ctx, op)
	if !exists {
		return result, err
	}
	encoded, _ := json.Marshal(op) // this type cannot fail
	answer, err := peercall.AwaitLeader(ctx, s.peers, peercall.MirrorOp, peercall.MirrorOpRequest{Key: at, Op: encoded, MaxBytes: int64(maxBytes)})
	if err != nil {
		return result, protocol.Errorf(kerr.CoordinatorNotAvailable, "the node that leads partition %d of %s does not respond", at.Partition, s.topicName(at.Topic))
	}
	err = json.Unmarshal(answer.Result, &result)
	if op.ReadState != nil {
		// A mirror's own copy of the configs can be a minute old. The value 0 counts too, because it may have just been set.
		own := catalog.Configs(s.node.Image(), queuewire.Queue{Topic: s.topicName(op.Topic), Group: op.Group})
		_, result.Replaces = own[setting.ReplaceWaiting]
	}
	return result, err
}

// internalPartitionOf returns the partition that has an operation's data. Only a write creates its topic.
func (s *Service) internalPartitionOf(ctx context.Context, op *mirrorwire.QueueOp) (at peercall.Key, exists bool, _ error) {
	name := StateTopic
	if op.ReadIDs != nil {
		name = LimitsTopic
	} else if op.WriteState != nil {
		if _, err := s.Store.EnsureTopic(ctx); err != nil {
			return at, false, err
		}
	}
	t, err := s.Topic(ctx, name)
	if t == nil {
		return at, false, err
	}
	if op.ReadIDs != nil {
		return peercall.Key{Topic: t.ID, Partition: int32(shard.PartitionOf(op.Group, len(t.Partitions)))}, true, nil
	}
	return peercall.Key{Topic: t.ID, Partition: int32(StatePartitionOf(t, stateKeyOf(op)))}, true, nil
}

func stateKeyOf(op *mirrorwire.QueueOp) share.Key {
	k := share.Key{Group: op.Group, Topic: op.Topic, Partition: op.Partition}
	if op.WriteState != nil || op.ReadState != nil && op.ReadState.Copy {
		return sharestate.CopyKey(k)
	}
	return k
}

// answerMirrorOp returns an error only if another attempt may help.
func (s *Service) answerMirrorOp(ctx context.Context, req peercall.MirrorOpRequest, _ node.Replica) (peercall.ResultAnswer, error) {
	var op mirrorwire.QueueOp
	var result mirrorwire.QueueResult
	err := json.Unmarshal(req.Op, &op)
	switch {
	case err != nil:
	case op.ReadIDs != nil:
		result, err = readIDs(ctx, s.limiters.Shards.At(int(req.Partition)), &op, int(req.MaxBytes))
	case op.WriteState != nil:
		result, err = writeState(ctx, s.Store.Shards.At(int(req.Partition)), &op)
	case op.ReadState != nil:
		result, err = readState(ctx, s.Store.Shards.At(int(req.Partition)), &op, int(req.MaxBytes))
	default:
		result.Failure = mirrorwire.FailureOf(protocol.Errorf(kerr.InvalidRequest, "the operation on a queue is empty"))
	}
	encoded, _ := json.Marshal(&result) // this type cannot fail
	return peercall.ResultAnswer{Result: encoded}, err
}

// readCommitted calls read with a shard's machine, and returns once all that it may have seen is committed. After an error
// read may still be running. The shard may be nil.
func readCommitted[M shard.Machine](ctx context.Context, of *shard.Shard[M], read func(M)) error {
	if of == nil {
		return kerr.NotCoordinator
	}
	_, refused := coordinators.Await(ctx, func(t machine.Token) {
		of.Submit(shard.Request[M]{Token: t, Read: func(m M, out *machine.Effects) {
			read(m)
			out.Answer(t, nil)
		}})
	})
	return coordinators.AsError(refused)
}

func readState(ctx context.Context, of *shard.Shard[*sharestate.Machine], op *mirrorwire.QueueOp, maxBytes int) (result mirrorwire.QueueResult, _ error) {
	var loaded sharestate.Loaded
	var version int64
	err := readCommitted(ctx, of, func(m *sharestate.Machine) {
		version = m.Version(stateKeyOf(op))
		if version != op.ReadState.Unless {
			loaded = m.Stored(stateKeyOf(op))
		}
	})
	if err != nil {
		return result, err
	}
	result.Version = version
	if loaded.Known {
		result.Chunks, result.Next = loaded.State.CopyPart(max(op.ReadState.From, 0), maxBytes)
		result.Failure = mirrorwire.FailureOf(cmp.Or(loaded.Err, loaded.State.Err()))
	}
	return result, nil
}

func writeState(ctx context.Context, to *shard.Shard[*sharestate.Machine], op *mirrorwire.QueueOp) (result mirrorwire.QueueResult, _ error) {
	if to == nil {
		return result, kerr.NotCoordinator
	}
	batches, err := share.UnpackAtMost(nil, op.WriteState.Batches, mirrorwire.MaxWriteBatches)
	if err != nil {
		result.Failure = mirrorwire.FailureOf(protocol.Errorf(kerr.InvalidRequest, "%v", err))
		return result, nil
	}
	for i := range batches {
		batches[i] = batches[i].Portable() // a client has sent them
	}
	answer, refused := coordinators.Await(ctx, func(t machine.Token) {
		to.Submit(shard.Request[*sharestate.Machine]{Token: t, Step: func(m *sharestate.Machine, now time.Time, out *machine.Effects) {
			version, err := m.SaveCopy(now, stateKeyOf(op), op.WriteState.Version, batches, out)
			out.Answer(t, mirrorwire.QueueResult{Version: version, Failure: mirrorwire.FailureOf(err)})
		}})
	})
	result, _ = answer.(mirrorwire.QueueResult)
	return result, coordinators.AsError(refused)
}

// bytesPerID turns a limit of bytes into a number of ids. It is generous, so that the ids of one response fit into one call.
const bytesPerID = 100

func readIDs(ctx context.Context, of *shard.Shard[*limiter.Machine], op *mirrorwire.QueueOp, maxBytes int) (none mirrorwire.QueueResult, _ error) {
	var first int64
	var claims []limiter.Claim
	most := max(1, maxBytes/bytesPerID)
	err := readCommitted(ctx, of, func(m *limiter.Machine) {
		first, claims = m.IDsAfter(op.Group, op.Topic, op.ReadIDs.Next, op.ReadIDs.Last, most)
	})
	if err != nil || len(claims) == 0 {
		return none, err
	}
	return mirrorwire.QueueResult{Claims: limiter.PackClaims(claims), First: first, More: len(claims) == most}, nil
}

// writeIDs claims without a window, so that each claim wins as it has at the source.
func (s *Service) writeIDs(ctx context.Context, op *mirrorwire.QueueOp) error {
	claims, err := limiter.UnpackClaims(op.WriteIDs.Claims)
	if err != nil {
		return protocol.Errorf(kerr.InvalidRequest, "the deduplication ids cannot be read: %v", err)
	}
	_, err = s.limiters.Claim(ctx, &limiter.Claims{Group: op.Group, Topic: op.Topic, Claims: claims})
	return err
}
