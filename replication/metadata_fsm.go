package replication

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/stress"
)

// keptResults is how many of the newest results are kept. The callers of Propose on this
// node fetch theirs from them, also if another node committed the command.
const keptResults = 1024

// metadataResult is the result of a command.
type metadataResult struct {
	index uint64
	value any
}

// metadataFSM shows the machine to one Raft instance. The machine lives longer than the
// instance. So what it has applied is not applied again when raft reads the log again.
type metadataFSM struct {
	g    *MetadataGroup
	m    MetadataMachine
	seen uint64 // newest index that this instance has handed over
}

var _ raft.BatchingFSM = (*metadataFSM)(nil)

// Apply is never called, because raft uses ApplyBatch.
func (f *metadataFSM) Apply(l *raft.Log) any { return f.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch applies what is committed. The results are kept in the group.
func (f *metadataFSM) ApplyBatch(logs []*raft.Log) []any {
	stress.Metadata()
	for _, l := range logs {
		f.seen = l.Index
		if l.Index <= f.g.applied.Load() {
			continue
		}
		if l.Type == raft.LogCommand {
			f.g.keepResult(metadataResult{l.Index, f.m.Apply(l.Index, l.Data)})
		}
		f.g.applied.Store(l.Index)
	}
	f.g.advance(f.seen)
	newest := logs[len(logs)-1]
	f.g.tellFollowers(newest.Index, newest.Term)
	signal(f.g.kicked) // the members may have changed
	return make([]any, len(logs))
}

// Snapshot refuses while the machine is ahead of this instance. Otherwise raft would give
// the state too low an index.
func (f *metadataFSM) Snapshot() (raft.FSMSnapshot, error) {
	if applied := f.g.applied.Load(); f.seen < applied {
		return nil, fmt.Errorf("raft has brought entry %d, the state is of %d", f.seen, applied)
	}
	return fsmSnapshot(f.m.Snapshot()), nil
}

// Restore is never called: prepare restores the state, and receiveSnapshot installs
// snapshots.
func (f *metadataFSM) Restore(r io.ReadCloser) error {
	return errors.Join(errors.New("a snapshot is restored before raft starts"), r.Close())
}

func (g *MetadataGroup) keepResult(r metadataResult) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.results[r.index%keptResults] = r
}

// advance notes that the machine has applied everything up to index.
func (g *MetadataGroup) advance(index uint64) {
	if index > g.applied.Load() {
		g.applied.Store(index)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.broadcast()
}

// broadcast wakes everybody who waits for a change. The caller holds mu.
func (g *MetadataGroup) broadcast() {
	close(g.mu.changed)
	g.mu.changed = make(chan struct{})
}

// takesSnapshot reports whether a snapshot up to index has something that this node lacks.
func (g *MetadataGroup) takesSnapshot(index uint64) bool {
	return index > g.applied.Load() && !g.isTaken()
}

// takeSnapshot writes a leader's snapshot and has a new instance started over it. Until
// then the current instance answers nobody, because its log may be another one.
func (g *MetadataGroup) takeSnapshot(m manifest, _ uint64) error {
	g.mu.Lock()
	snaps, trans := g.mu.snaps, g.mu.transport
	g.mu.Unlock()
	if snaps == nil || trans == nil {
		return errNoReplica
	}
	g.cfg.Router.remove(trans)
	if err := snaps.write(m); err != nil {
		g.fail(err)
		return err
	}
	g.mu.Lock()
	g.mu.taken = true
	g.mu.Unlock()
	signal(g.wake)
	return nil
}

// fail ends the instance and has another one started.
func (g *MetadataGroup) fail(err error) {
	select {
	case g.failed <- err:
	default:
	}
}
