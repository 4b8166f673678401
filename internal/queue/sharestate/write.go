package sharestate

import (
	"math"
	"time"

	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// MaxBatchBytes limits a record batch of the topic. A record must stay below maxRecordBytes,
// because a refused batch makes the shard discard the machine and replay all its share partitions.
const (
	MaxBatchBytes  = 64 << 20
	maxRecordBytes = MaxBatchBytes - 1<<20
)

// changeBytes returns an upper bound for the size of the changes as a record in Kafka's format.
func changeBytes(changes *share.State) int {
	texts := 0
	for i := range changes.Batches {
		texts += changes.Batches[i].TextBytes()
	}
	return 64*len(changes.Batches) + texts
}

// A state that takes more than partBytes when it is packed is written in parts of about that size.
// Tests make it smaller.
var partBytes = 64 << 10

// packFrom is the number of batches above which a change is packed.
const packFrom = 256

// write appends an update with the changes. Once the updates since the last snapshot are as large
// as the whole state, it writes a snapshot instead, or starts one in parts. That keeps the cost of
// snapshots proportional to the changes.
func (m *Machine) write(now time.Time, p *partition, changes share.State, out *machine.Effects) {
	due := p.updates+len(changes.Batches) >= p.state.Len()
	if due && p.fitsOneRecord() {
		m.writeSnapshot(now, p, out)
		return
	}
	p.updates += 1 + len(changes.Batches)
	m.writeUpdate(p, changes.Batches, stored.ShareWhole, out)
	if due || p.copying {
		// The parts must be larger than the changes, or the snapshot of a growing state would never
		// end.
		m.writePart(now, p, partBytes+changeBytes(&changes)/4, out)
	}
}

func (p *partition) fitsOneRecord() bool { return p.state.Bytes() <= partBytes }

func (m *Machine) writeUpdate(p *partition, batches []share.Batch, part stored.SharePart, out *machine.Effects) {
	m.written += int64(1 + len(batches))
	v := stored.ShareUpdateValue{
		SnapshotEpoch: p.snapshots, LeaderEpoch: p.leaderEpoch, StartOffset: p.state.Start(), DeliveryComplete: -1,
		ShareLetters: p.storedDeadLetters(), ShareExtension: p.extension(part),
	}
	if part != stored.ShareWhole || len(batches) > packFrom || haveAttempts(batches) {
		v.Packed = share.Pack(nil, batches)
	} else {
		v.Batches = toStored(batches)
	}
	out.Commit(machine.Record{Key: p.storedKey(true), Value: v.Append(nil)})
}

func (m *Machine) writeSnapshot(now time.Time, p *partition, out *machine.Effects) {
	v := m.snapshotValue(now, p, stored.ShareWhole)
	value := appendWholeState(v, &p.state)
	if p.state.Err() != nil {
		return // Save refuses the change
	}
	p.snapshots++
	p.begun = mark{out.Offset + int64(len(out.Records)), m.written}
	m.written += int64(1 + p.state.Len())
	m.endSnapshot(p)
	out.Commit(machine.Record{Key: p.storedKey(false), Value: value})
}

// appendWholeState returns a snapshot with all batches of a state.
func appendWholeState(v stored.ShareSnapshotValue, state *share.Stored) []byte {
	if state.HasAttempts() {
		v.Packed = share.Pack(nil, state.State().Batches)
		return v.Append(nil)
	}
	batches := func(yield func(stored.ShareStateBatch) bool) {
		state.Batches(func(b share.Batch) bool { return yield(storedBatch(b)) })
	}
	return v.AppendWith(nil, state.Len(), batches)
}

func (m *Machine) snapshotValue(now time.Time, p *partition, part stored.SharePart) stored.ShareSnapshotValue {
	return stored.ShareSnapshotValue{
		SnapshotEpoch: p.snapshots + 1, StateEpoch: p.resets, LeaderEpoch: p.leaderEpoch, StartOffset: p.state.Start(),
		CreateMillis: p.created, WriteMillis: now.UnixMilli(), DeliveryComplete: int32(min(p.state.Finished(), math.MaxInt32)),
		ShareLetters: p.storedDeadLetters(), ShareExtension: p.extension(part),
	}
}

// writePart writes the next part of a large state's snapshot.
func (m *Machine) writePart(now time.Time, p *partition, bytes int, out *machine.Effects) {
	if p.state.Err() != nil {
		return
	}
	if !p.copying {
		v := m.snapshotValue(now, p, stored.ShareFirstPart)
		p.snapshots++
		p.begun, p.copying, p.copied = mark{out.Offset + int64(len(out.Records)), m.written}, true, 0
		m.written++
		out.Commit(machine.Record{Key: p.storedKey(false), Value: v.Append(nil)})
	}
	batches := p.state.Part(p.copied, bytes)
	if p.state.Err() != nil {
		return
	}
	if n := len(batches); n > 0 && batches[n-1].Last+1 < p.state.End() {
		p.copied = batches[n-1].Last + 1
		m.writeUpdate(p, batches, stored.ShareNextPart, out)
		return
	}
	m.writeUpdate(p, batches, stored.ShareLastPart, out)
	m.endSnapshot(p)
}

// endSnapshot notes that the snapshot which was begun last is complete.
func (m *Machine) endSnapshot(p *partition) {
	p.snapshot, p.updates, p.copying, p.complete = p.begun, 0, false, true
	for at := m.bySnapshot.Back(); at != nil; at = at.Prev() {
		if at != p.at && at.Value.(*partition).snapshot.offset <= p.snapshot.offset {
			m.bySnapshot.MoveAfter(p.at, at)
			return
		}
	}
	m.bySnapshot.MoveToFront(p.at)
}

func (p *partition) extension(part stored.SharePart) stored.ShareExtension {
	if p.state.Start() == notBegun {
		return stored.ShareExtension{}
	}
	return stored.ShareExtension{EpochsBehind: p.leaderEpoch - p.state.Epoch, Part: part}
}

func (p *partition) storedDeadLetters() stored.ShareLetters {
	producer, next := p.state.DeadLetterProducer()
	return toStoredProducer(producer, next)
}

func (p *partition) storedKey(update bool) []byte {
	return stored.ShareStateKey{Group: p.key.Group, Topic: p.key.Topic, Partition: p.key.Partition, Update: update}.Append(nil)
}

// slackRecords decides when the oldest snapshot in use is rewritten: when the topic holds more than
// three times the size of all states, plus slackRecords. Sizes are counted as in Machine.written.
const slackRecords = 10_000

// prune deletes the records before the oldest snapshot in use. That bounds the size of the
// partition, and the time that its next leader needs to replay it.
func (m *Machine) prune(now time.Time, out *machine.Effects) {
	oldest := func() *partition { return m.bySnapshot.Front().Value.(*partition) }
	if first := oldest(); m.written-first.snapshot.written > slackRecords+3*int64(len(m.partitions)+m.batches) {
		if first.fitsOneRecord() {
			m.writeSnapshot(now, first, out)
		} else {
			m.writePart(now, first, partBytes, out)
		}
	}
	if first := oldest(); first.snapshot.written-m.pruned >= slackRecords/2 {
		m.pruned = first.snapshot.written
		out.DropBefore(first.snapshot.offset)
	}
}
