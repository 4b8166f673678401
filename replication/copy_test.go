//go:build ci

package replication

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
)

// stoppedNode is a data directory with votes, and metadata of a snapshot and two commands
// behind it.
func stoppedNode(t *testing.T) *crashfs.Mem {
	t.Helper()
	mem := newMem(t)
	votes := openVotes(t, mem)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(votes.set(testKey(1), vote{term: 5, votedTerm: 5, candidate: "2-1"}))
	must(votes.set(testKey(2), vote{term: firstTerm})) // has nothing yet
	must(votes.set(testKey(3), vote{term: firstTerm})) // has its group's first entry
	must(votes.Close())
	replica := testReplicaDir(testKey(3).GroupID, testKey(3).Incarnation)
	must(mem.MkdirAll(replica))
	must(vfs.WriteFileAtomic(mem, replica, replica+"/journal", []byte("x")))
	must(mem.MkdirAll("/node/metadata"))
	store, err := openMetadataStore(mem, "/node/metadata")
	must(err)
	for i, data := range []string{"no command", "old a", "old b"} {
		typ := raft.LogCommand
		if i == 0 {
			typ = raft.LogNoop
		}
		must(store.StoreLog(&raft.Log{Index: 8 + uint64(i), Term: 7, Type: typ, Data: []byte(data)}))
	}
	must(store.SetUint64([]byte(keyCurrentTerm), 9))
	must(store.Close())
	must((&snapshotStore{fs: mem, dir: "/node/metadata"}).write(manifest{index: 8, term: 7, state: []byte("old state")}))
	must(mem.SyncDir("/node"))
	return mem
}

func testReplicaDir(id GroupID, incarnation uint64) string {
	return fmt.Sprintf("/node/%x-%d", id.Topic[0], incarnation)
}

func copyOn(fsys vfs.FS) error {
	change := func(b []byte) ([]byte, error) { return bytes.ReplaceAll(b, []byte("old"), []byte("new")), nil }
	return MakeCopy(CopyConfig{FS: fsys, Dir: "/node", Replica: testReplicaDir, Command: change, State: change})
}

// checkCopied checks the files of a stoppedNode that is a copy now.
func checkCopied(t *testing.T, fsys vfs.FS, what string) {
	t.Helper()
	votes := openVotes(t, fsys)
	defer votes.Close()
	for n, low := range map[int]uint64{1: 5 + termsOfLost, 2: firstTerm, 3: firstTerm + termsOfLost} {
		if vt, ok := votes.get(testKey(n)); !ok || vt.term < low || n == 2 && vt.term != low || n == 1 && vt.candidate != "2-1" {
			t.Errorf("%s: vote %d is %+v", what, n, vt)
		}
	}
	m, _, err := (&snapshotStore{fs: fsys, dir: "/node/metadata"}).load()
	if err != nil || string(m.state) != "new state" || m.index != 8 {
		t.Errorf("%s: snapshot %d: %q, %v", what, m.index, m.state, err)
	}
	store, err := openMetadataStore(fsys, "/node/metadata")
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	for i, want := range []string{"no command", "new a", "new b"} {
		var l raft.Log
		if err := store.GetLog(8+uint64(i), &l); err != nil || string(l.Data) != want || l.Term != 7 {
			t.Errorf("%s: entry %d of term %d is %q, %v", what, l.Index, l.Term, l.Data, err)
		}
	}
	if term, err := store.GetUint64([]byte(keyCurrentTerm)); err != nil || term < 9+termsOfLost {
		t.Errorf("%s: term %d, %v", what, term, err)
	}
}

// Whatever call on the file system is the last one, the copy is finished when it is made
// again.
func TestCopyCrashes(t *testing.T) {
	last := 0
	for n := int64(1); ; n++ {
		mem := stoppedNode(t)
		crash := errors.New("crash")
		err := copyOn(crashfs.NewErrors(mem, func(op crashfs.Op) error {
			if op.Seq >= n {
				return crash
			}
			return nil
		}))
		if err == nil {
			checkCopied(t, mem, "without a crash")
			break
		}
		if !errors.Is(err, crash) {
			t.Fatalf("call %d: %v", n, err)
		}
		for _, mode := range crashModes {
			after := mem.CrashClone(mode, rand.New(rand.NewPCG(uint64(n), 0)))
			if err := copyOn(after); err != nil {
				t.Fatalf("after a crash at call %d, %v: %v", n, mode, err)
			}
			checkCopied(t, after, fmt.Sprintf("crash at call %d, %v", n, mode))
		}
		last++
	}
	if last < 20 {
		t.Errorf("there were %d calls only", last)
	}
}

func TestCopyOfNothing(t *testing.T) {
	mem := newMem(t)
	if err := copyOn(mem); err != nil {
		t.Error(err)
	}
	if _, err := mem.Stat("/node/metadata"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("metadata: %v", err)
	}
	if term, err := raisedTerm(math.MaxInt32 - termsOfLost); err == nil {
		t.Errorf("term %d leaves no room for elections", term)
	}
}
