package replication

import (
	"fmt"
	"io"
	"runtime"
	"time"

	"github.com/hashicorp/raft"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
)

// fsm shows a group's Machine to raft. It is a BatchingFSM so that it sees configurations
// too. With a plain FSM, raft cannot take a snapshot while the newest entry is a
// configuration.
type fsm struct{ g *Group }

var _ raft.BatchingFSM = fsm{}

// Apply is never called, because raft uses ApplyBatch.
func (f fsm) Apply(l *raft.Log) any {
	return f.ApplyBatch([]*raft.Log{l})[0]
}

// ApplyBatch applies the entries that the store has not applied already. Nobody waits for
// the answers.
func (f fsm) ApplyBatch(logs []*raft.Log) []any {
	g := f.g
	g.applyMu.Lock()
	before := g.appliedIndex.Load()
	defer func() {
		// This also runs if an entry could not be read and this goroutine ends. The entries
		// before it were applied.
		if g.appliedIndex.Load() > before {
			g.show()
		}
		g.applyMu.Unlock()
		g.tellFollowers()
	}()
	g.mu.Lock()
	lg, s := g.mu.log, g.mu.store
	g.mu.Unlock()
	entries := lg.Entries()
	defer entries.Close()
	for _, l := range logs {
		g.applyLog(l, &entries, s)
	}
	g.fsmSeen.Store(logs[len(logs)-1].Index)
	signal(g.progress)
	g.committed()
	return make([]any, len(logs))
}

// Restore replaces the machine's state by that of a snapshot.
func (f fsm) Restore(r io.ReadCloser) error {
	defer r.Close()
	state, err := io.ReadAll(r)
	if err != nil {
		return fmt.Errorf("restore snapshot: %w", err)
	}
	return f.g.restore(state)
}

// Snapshot captures the machine's state.
func (f fsm) Snapshot() (raft.FSMSnapshot, error) {
	// Everything that the snapshot covers must be durable, even if the topic's
	// flush.messages allows to apply entries before that. So sync after the state was
	// taken.
	state := f.g.cfg.Machine.Snapshot()
	f.g.countSnapshot(state)
	if err := f.g.syncLog(); err != nil {
		return nil, fmt.Errorf("sync before snapshot: %w", err)
	}
	return fsmSnapshot(state), nil
}

type fsmSnapshot []byte

func (s fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(s); err != nil {
		return err
	}
	return nil
}

func (fsmSnapshot) Release() {}

// applyLog applies one entry that raft calls committed. The store s is the one that raft
// reads.
func (g *Group) applyLog(l *raft.Log, entries *log.EntryReader, s *store) {
	if l.Type == raft.LogConfiguration {
		g.configurationCommitted(l.Index)
	}
	if l.Index <= g.appliedIndex.Load() {
		return
	}
	// The log decides what the entry is, not raft's memory. A proposal whose term was over
	// is a void entry in the log.
	info, err := entries.Entry(l.Index)
	if err != nil {
		g.fail(s, fmt.Errorf("read committed entry %d: %w", l.Index, err))
		runtime.Goexit()
	}
	g.apply(info, g.takeAwaited(l.Index, info.Term))
}

// apply hands one committed entry to the machine, each index only once. The caller holds
// applyMu.
func (g *Group) apply(info log.EntryInfo, request any) {
	if info.Index <= g.appliedIndex.Load() {
		return
	}
	if cut := g.cut.Load(); cut != nil {
		g.captureBefore(cut, info.Index, info.Term)
	}
	g.cfg.Machine.Apply(info, request)
	g.noticeTerm.Store(info.Term)
	g.appliedIndex.Store(info.Index)
	g.countApplied(info.Bytes)
}

// show ends a run of apply calls. The caller holds applyMu.
func (g *Group) show() {
	g.cfg.Machine.Applied()
	g.shownIndex.Store(g.appliedIndex.Load())
}

// An entry that is stored and not committed takes 1 or 2 KiB of memory, with its request.
// If a node has more than mostAwaited of them, each group with awaitedShare or more takes
// no further records. So a group that cannot commit is refused, and the others go on.
const (
	mostAwaited  = 16 << 10
	awaitedShare = 1 << 10
)

// A group takes no further records while more than overdueBytes wait for their commit, and the oldest has waited for
// overdueAfter. Otherwise many producers could build a backlog in which each request times out and is stored again.
const (
	overdueBytes = 4 << 20
	overdueAfter = 5 * time.Second
)

// isOverdue reports whether the group has such a backlog. The caller holds g.mu.
func (g *Group) isOverdue() bool {
	if g.mu.awaitedBytes <= overdueBytes || g.cfg.Urgent {
		return false
	}
	oldest, found := g.mu.awaited[g.appliedIndex.Load()+1]
	return found && time.Since(oldest.stored) >= overdueAfter
}

// behind returns an error if the group takes no records for now. The caller holds g.mu.
func (g *Group) behind() error {
	// No other replica would tell a node without current metadata that the topic was deleted.
	if router := g.node.cfg.Router; len(g.mu.servers) == 1 && router != nil && router.abstains.Load() && !g.cfg.Urgent && !g.cfg.Results {
		return protocol.Errorf(kerr.KafkaStorageError, "the node of the partition's only replica cannot write its metadata store")
	}
	n := len(g.mu.awaited)
	if (n < awaitedShare || g.node.awaited.Load() < mostAwaited) && !g.isOverdue() {
		return nil
	}
	return protocol.Errorf(kerr.NotEnoughReplicas, "%d batches wait until a majority of the replicas has them", n)
}

// awaitedRequest is the request of an entry that is stored but not committed.
type awaitedRequest struct {
	term    uint64 // of the entry
	request any
	bytes   int
	stored  time.Time
}

// await remembers the request of an entry that is stored but not committed. It returns false if the
// leadership ended during the write.
func (g *Group) await(index, term uint64, bytes int, request any) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.term != term {
		return false
	}
	before := len(g.mu.awaited)
	g.mu.awaitedBytes += bytes - g.mu.awaited[index].bytes
	g.mu.awaited[index] = awaitedRequest{term, request, bytes, time.Now()}
	g.node.awaited.Add(int64(len(g.mu.awaited) - before))
	return true
}

// takeAwaited returns the request of an entry that was committed. If another leader's entry
// took its place, it drops the request. This can happen here before this replica learns
// that it no longer leads.
func (g *Group) takeAwaited(index, term uint64) any {
	g.mu.Lock()
	a, ok := g.mu.awaited[index]
	if ok {
		delete(g.mu.awaited, index)
		g.mu.awaitedBytes -= a.bytes
		g.node.awaited.Add(-1)
	}
	g.mu.Unlock()
	if ok && a.term != term {
		g.cfg.Machine.Dropped(a.request, ErrNotLeader)
		return nil
	}
	return a.request
}

// dropAwaited fails all requests whose entries are stored but not committed. This replica
// can no longer say whether they will be.
func (g *Group) dropAwaited(err error) {
	g.mu.Lock()
	lost := g.mu.awaited
	g.mu.awaited = map[uint64]awaitedRequest{}
	g.mu.awaitedBytes = 0
	g.node.awaited.Add(-int64(len(lost)))
	g.mu.Unlock()
	for _, a := range lost {
		g.cfg.Machine.Dropped(a.request, err)
	}
}
