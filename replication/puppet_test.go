//go:build ci

package replication

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/protocol/record"
	"github.com/fanfold/fanfold/replication/internal/codec"
	"github.com/fanfold/fanfold/replication/internal/election"
)

// puppet is a replica on a node that has none: a test says what it sends.
type puppet struct {
	t     *testing.T
	trans *transport
	to    raft.ServerID
}

// withPuppet runs a test with a replica on node 1, 1-1, of three, and a puppet
// in the place of the one on node 2.
func withPuppet(t *testing.T, f func(t *testing.T, p *puppet, rep *testReplica, disk *breaker)) {
	inCluster(t, 2, func(t *testing.T, c *testCluster) {
		c.startAll()
		time.Sleep(time.Second)
		g := clusterGroup{id: testGroup(1), replicas: []int32{1, 2, 3}}
		p := &puppet{t: t, to: "1-1", trans: newTransport(c.nodes[2].node.cfg.Router, g.id, "2-1", nil, nil, time.Time{}, nil)}
		c.open(c.nodes[1], g)
		f(t, p, c.nodes[1].parts[g.id], c.nodes[1].disk)
		_ = p.trans.Close()
		p.trans.join()
	})
}

func (p *puppet) header() raft.RPCHeader { return rpcHead{from: p.trans.local}.header() }

// commands are entries of a term from an index on, each with its own id.
func commands(term, from uint64, ids ...uint64) []*raft.Log {
	logs := make([]*raft.Log, len(ids))
	for i, id := range ids {
		logs[i] = &raft.Log{
			Index: from + uint64(i), Term: term, Type: raft.LogCommand,
			Data: codec.AppendUint64s(nil, id), Extensions: []byte{byte(kindTestCommand)},
		}
	}
	return logs
}

// batches are the same as batches of records, as their leader's log has them. The
// first one stands at the offset of how many there are before: none, in these tests.
func batches(t *testing.T, term, from uint64, ids ...uint64) []*raft.Log {
	logs := make([]*raft.Log, len(ids))
	for i, id := range ids {
		data := batch(t, id, 10)
		record.SetBaseOffset(data, int64(i))
		record.SetLeaderEpoch(data, int32(term))
		logs[i] = &raft.Log{Index: from + uint64(i), Term: term, Type: raft.LogCommand, Data: data, Extensions: []byte{byte(KindBatch)}}
	}
	return logs
}

// ids are those of the requests that were applied.
func (r *recorder) ids() []uint64 {
	var ids []uint64
	for _, a := range r.requests() {
		ids = append(ids, a.id)
	}
	return ids
}

// append sends an append request, and returns whether it was taken.
func (p *puppet) append(a raft.AppendEntriesRequest) bool {
	p.t.Helper()
	var resp raft.AppendEntriesResponse
	if err := p.trans.AppendEntries(p.to, "", &a, &resp); err != nil {
		p.t.Fatal(err)
	}
	return resp.Success
}

// insist sends an append request until all of it was taken, as a leader does.
func (p *puppet) insist(a raft.AppendEntriesRequest) {
	p.t.Helper()
	for range 100 {
		var resp raft.AppendEntriesResponse
		sent := a // after an error it is without entries
		if err := p.trans.AppendEntries(p.to, "", &sent, &resp); err != nil {
			p.t.Fatal(err)
		}
		if resp.Success && len(sent.Entries) == len(a.Entries) {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	p.t.Fatal("the entries are not taken")
}

// A follower commits all that it has up to the leader's commit index, also what
// the leader has not shown to be its own: a tail of another leader, if the request ends
// before it. So the transport lowers the commit index of each request to its last entry.
func TestDivergentTailIsNotCommitted(t *testing.T) {
	withPuppet(t, func(t *testing.T, p *puppet, rep *testReplica, _ *breaker) {
		if !p.append(raft.AppendEntriesRequest{Term: 100, PrevLogEntry: 1, PrevLogTerm: 1, Entries: commands(100, 2, 2, 3, 4, 5, 6)}) {
			t.Fatal("the first leader's entries are not taken")
		}
		// Another leader has entries 2 and 3, and others behind them; all of it is
		// committed. One request brings one entry, one none.
		for _, entries := range [][]*raft.Log{commands(100, 3, 3), nil} {
			if !p.append(raft.AppendEntriesRequest{Term: 101, PrevLogEntry: 2, PrevLogTerm: 100, Entries: entries, LeaderCommitIndex: 6}) {
				t.Fatal("the second leader's request is not taken")
			}
			synctest.Wait()
			if got := rep.requests(); len(got) > 2 {
				t.Fatalf("with a request of %d entries behind entry 2, applied: %+v", len(entries), got)
			}
		}
		if !p.append(raft.AppendEntriesRequest{Term: 101, PrevLogEntry: 3, PrevLogTerm: 100, Entries: commands(101, 4, 14, 15, 16), LeaderCommitIndex: 6}) {
			t.Fatal("the second leader's entries are not taken")
		}
		synctest.Wait()
		if ids := rep.ids(); !slices.Equal(ids, []uint64{2, 3, 14, 15, 16}) {
			t.Errorf("applied: %v", ids)
		}
	})
}

// A heartbeat that comes with others may end the goroutine that takes it, where the
// disk fails: the replica comes back all the same.
func TestContactOnAFailingDisk(t *testing.T) {
	withPuppet(t, func(t *testing.T, p *puppet, rep *testReplica, disk *breaker) {
		const term = 100
		if !p.append(raft.AppendEntriesRequest{Term: term, PrevLogEntry: 1, PrevLogTerm: 1, Entries: commands(term, 2, 2)}) {
			t.Fatal("the leader is not followed")
		}
		// It asks for votes in the same term, so it writes that when the leader is back.
		if rpc := <-p.trans.consumer; rpc.Command.(*raft.RequestPreVoteRequest).Term != term+1 {
			t.Fatalf("it asks for %+v", rpc.Command)
		}
		disk.set(failing(crashfs.OpSync, "votes", syscall.EIO))
		if err := rep.node.Votes().set(voteKey{GroupID: testGroup(2)}, vote{term: 2}); err == nil {
			t.Fatal("another group's vote is written")
		}
		if _, ok, _ := p.trans.router.contact(t.Context(), p.trans.headTo(p.to, term), asking{}); ok {
			t.Error("it follows without having written that")
		}
		disk.clear()
		rep.await("the replica is back", func() bool { return rep.failures > 0 && rep.offline == nil })
	})
}

// A term never falls: what was voted in it would not count any more. raft's
// handler of heartbeats runs beside its main goroutine, and writes the term of the
// heartbeat where this replica is a candidate. That one may be writing the next.
func TestHeartbeatLowersNoTerm(t *testing.T) {
	withPuppet(t, func(t *testing.T, p *puppet, rep *testReplica, disk *breaker) {
		const term = 100
		if !p.append(raft.AppendEntriesRequest{Term: term, PrevLogEntry: 1, PrevLogTerm: 1, Entries: commands(term, 2, 2)}) {
			t.Fatal("the leader is not followed")
		}
		gate := crashfs.NewGate(func(op crashfs.Op) bool { return op.Kind == crashfs.OpSync && strings.Contains(op.Path, "votes") })
		gate.Shut()
		disk.set(gate.Inject)
		// Nothing is heard of the leader, and others would vote for this replica.
		rpc := <-p.trans.consumer
		if _, ok := rpc.Command.(*raft.RequestPreVoteRequest); !ok {
			t.Fatalf("it asks for %T", rpc.Command)
		}
		rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: p.header(), Term: term + 1, Granted: true}, nil)
		time.Sleep(100 * time.Millisecond) // it writes the next term
		asked := make(chan struct{})
		go func() {
			defer close(asked)
			var resp raft.AppendEntriesResponse
			_ = p.trans.AppendEntries(p.to, "", &raft.AppendEntriesRequest{Term: term}, &resp)
		}()
		time.Sleep(100 * time.Millisecond)
		gate.Open()
		<-asked
		synctest.Wait()
		r, _ := rep.instance()
		if vt, _ := rep.node.Votes().get(rep.group.key); vt.term <= term || r.CurrentTerm() <= term {
			t.Errorf("its term was %d: now it is in term %d, and remembers %+v", term+1, r.CurrentTerm(), vt)
		}
	})
}

// A follower whose disk fails at the wrong moment comes back by itself, with a log
// that is its leader's. raft would panic over the error, or go on with a last entry
// that is not its log's.
func TestFollowersDiskFails(t *testing.T) {
	for name, fail := range map[string]func(crashfs.Op) error{
		"when it cuts another leader's tail":  failing(crashfs.OpSync, "journal", errTest),
		"when it writes behind what it kept":  failing(crashfs.OpWrite, ".log", errTest),
		"when it notes the new leader's term": failing(crashfs.OpSync, "votes", errTest),
	} {
		t.Run(name, func(t *testing.T) {
			withPuppet(t, func(t *testing.T, p *puppet, rep *testReplica, disk *breaker) {
				tail := append(commands(100, 2, 2, 3), batches(t, 100, 4, 4, 5, 6)...)
				if !p.append(raft.AppendEntriesRequest{Term: 100, PrevLogEntry: 1, PrevLogTerm: 1, Entries: tail}) {
					t.Fatal("the first leader's entries are not taken")
				}
				disk.set(fail)
				began := time.Now()
				done := make(chan struct{})
				go func() {
					defer close(done)
					p.insist(raft.AppendEntriesRequest{
						Term: 101, PrevLogEntry: 3, PrevLogTerm: 100, Entries: batches(t, 101, 4, 14, 15), LeaderCommitIndex: 5,
					})
				}()
				if err := rep.awaitOffline(); !errors.Is(err, errTest) || time.Since(began) > 100*time.Millisecond {
					t.Errorf("offline after %s: %v", time.Since(began), err)
				}
				disk.clear()
				<-done
				time.Sleep(time.Second)
				if ids := rep.ids(); !slices.Equal(ids, []uint64{2, 3, 14, 15}) {
					t.Errorf("applied: %v", ids)
				}
			})
		})
	}
}

// A term that no leader epoch holds is refused wherever it comes from: a replica
// that had entered it could never lead or follow again.
func TestTermsAboveEpochsAreRefused(t *testing.T) {
	withPuppet(t, func(t *testing.T, p *puppet, rep *testReplica, _ *breaker) {
		const term = math.MaxInt32 + 1
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		a := raft.AppendEntriesRequest{Term: term, PrevLogEntry: 1, PrevLogTerm: 1}
		if err := p.trans.sendAppend(ctx, p.to, &a, new(raft.AppendEntriesResponse), false); err == nil {
			t.Error("an append request is taken")
		}
		if err := p.trans.RequestVote(p.to, "", &raft.RequestVoteRequest{Term: term, LeadershipTransfer: true}, new(raft.RequestVoteResponse)); err == nil {
			t.Error("a vote request is taken")
		}
		if v, ok := rep.group.view(); !ok || v.Term >= term {
			t.Errorf("the replica is in term %d", v.Term)
		}
	})
	if _, _, err := decodeVerdict(encodeVerdict(math.MaxInt32+1, false)); err == nil {
		t.Error("an answer is taken")
	}
	if _, err := election.DecodeSurvey(election.Survey{Reports: []election.Report{{Term: math.MaxInt32 + 1}}}.Encode()); err == nil {
		t.Error("a report is taken")
	}
	if _, err := election.DecodeResigned(election.EncodeResigned([]election.Resigned{{Term: math.MaxInt32 + 1}})); err == nil {
		t.Error("a resignation is taken")
	}
}
