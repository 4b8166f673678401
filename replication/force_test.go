//go:build ci

package replication

import (
	"errors"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
)

var forced = ForceConfig{ID: testGroup(1), FromDir: "/node/replica", ToDir: "/node/replica.2", ToServerID: "1-2"}

func openForced(t *testing.T, fsys vfs.FS) *testReplica {
	t.Helper()
	return openReplica(t, fsys, func(c *GroupConfig) { c.Dir, c.ServerID, c.Join = forced.ToDir, forced.ToServerID, true })
}

// A survivor of a group of three goes on alone with all that it had, whatever
// call of the file system failed, or was the last before a crash.
func TestForceReplica(t *testing.T) {
	errInjected := errors.New("injected")
	for fail, done := 1, false; !done; fail++ {
		mem := newMem(t)
		rep := openReplica(t, mem)
		for i := range 5 {
			rep.mustPut(10 * i)
		}
		want := rep.requests()
		rep.close()
		calls := 0
		fsys := crashfs.NewErrors(mem, func(op crashfs.Op) error {
			if calls++; calls == fail {
				return errInjected
			}
			return nil
		})
		node, err := OpenNode(NodeConfig{FS: fsys, Dir: "/node", Logger: quiet})
		if err == nil {
			err = node.ForceReplica(t.Context(), forced)
			_ = node.Close() // it may meet the injected error
		}
		done = calls < fail
		if done && err != nil {
			t.Fatalf("nothing was injected: %v", err)
		}
		after := mem.CrashClone(crashfs.DropAll, nil)
		if node, err = OpenNode(NodeConfig{FS: after, Dir: "/node", Logger: quiet}); err != nil {
			t.Fatalf("call %d: %v", fail, err)
		}
		if err := node.ForceReplica(t.Context(), forced); err != nil {
			t.Fatalf("call %d: again: %v", fail, err)
		}
		if err := node.Close(); err != nil {
			t.Fatal(err)
		}
		rep = openForced(t, after)
		rep.mustPut(7)
		sameHistory(t, "after", want, rep.requests())
		rep.close()
	}
}

// A survivor without files is not forced.
func TestForceReplicaThatIsLost(t *testing.T) {
	node, err := OpenNode(NodeConfig{FS: newMem(t), Dir: "/node", Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	if err := node.ForceReplica(t.Context(), forced); !errors.Is(err, ErrReplicaLost) {
		t.Errorf("error is %v", err)
	}
}
