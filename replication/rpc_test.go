//go:build ci

package replication

import (
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/replication/internal/codec"
)

// sentAppend is an append request with an entry of each sort as it is on the
// wire, behind its head.
func sentAppend(extensions []byte) (rpcHead, []byte) {
	h := rpcHead{group: GroupID{Partition: 3}, to: "2-1", from: "1-1", term: 7}
	a := &raft.AppendEntriesRequest{Term: 7, PrevLogEntry: 4, PrevLogTerm: 6, LeaderCommitIndex: 5, Entries: []*raft.Log{
		{Index: 5, Term: 6, Type: raft.LogNoop},
		{Index: 6, Term: 7, Type: raft.LogCommand, Extensions: []byte{byte(KindVoid)}, Data: []byte("data")},
		{Index: 7, Term: 7, Type: raft.LogCommand, Extensions: extensions},
	}}
	b := encodeAppend(nil, h, a, func(i int) (int, bool) { return 5, i == 2 })
	return h, append(b, "batch"...)[len(h.encode(nil)):]
}

func TestAppendRequests(t *testing.T) {
	h, b := sentAppend([]byte{byte(KindBatch)})
	a, stored, err := decodeAppend(new(codec.NewReader(b)), h)
	if err != nil {
		t.Fatal(err)
	}
	if len(a.Entries) != 3 || a.PrevLogEntry != 4 || a.LeaderCommitIndex != 5 || string(a.Entries[1].Data) != "data" || string(a.Entries[2].Data) != "batch" || len(stored) != 1 {
		t.Errorf("got %+v of which %d entries came from files", a, len(stored))
	}
	// That a batch is verified is this node's word alone.
	kind := slices.Index(b, byte(raft.LogCommand))
	for i := kind; i < len(b)-1; i++ {
		bad := slices.Concat(b[:i], []byte{2, byte(KindBatch), 1}, b[min(i+2, len(b)):])
		if a, _, err := decodeAppend(new(codec.NewReader(bad)), h); err == nil && slices.ContainsFunc(a.Entries, verified) {
			t.Errorf("a peer's entry counts as verified where byte %d says so", i)
		}
	}
}

func FuzzAppendRequest(f *testing.F) {
	h, b := sentAppend([]byte{byte(KindBatch)})
	f.Add(b)
	f.Add([]byte(strings.Repeat("\xff", 60)))
	f.Fuzz(func(t *testing.T, b []byte) {
		a, _, err := decodeAppend(new(codec.NewReader(b)), h)
		if err != nil {
			return
		}
		if len(a.Entries) > len(b)/entryMinBytes || slices.ContainsFunc(a.Entries, verified) {
			t.Errorf("%d bytes gave %d entries", len(b), len(a.Entries))
		}
		_, _ = decodeNotices(b)
	})
}
