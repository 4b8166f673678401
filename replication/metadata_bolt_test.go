//go:build ci

package replication

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
)

// The name of the metadata's file is durable before anything is in it, also where a
// process was killed that had just made it.
func TestMetadataFileHasADurableName(t *testing.T) {
	for _, there := range []bool{false, true} {
		path := filepath.Join(t.TempDir(), "raft.db")
		if err := os.WriteFile(path+".tmp", []byte("left by a crash"), 0o600); err != nil {
			t.Fatal(err)
		}
		if there {
			if err := makeBolt(vfs.OS, path); err != nil {
				t.Fatal(err)
			}
		}
		var calls []string
		err := makeBolt(crashfs.NewErrors(vfs.OS, func(op crashfs.Op) error {
			if op.Kind != crashfs.OpStat {
				calls = append(calls, op.Kind.String()+" "+filepath.Base(op.Path))
			}
			return nil
		}), path)
		if err != nil {
			t.Fatal(err)
		}
		want := []string{"remove raft.db.tmp", "rename raft.db.tmp"}
		if there {
			want = nil
		}
		if want = append(want, "syncdir "+filepath.Base(filepath.Dir(path))); !slices.Equal(calls, want) {
			t.Errorf("the calls are %q, want %q", calls, want)
		}
		b, err := openBolt(path)
		if err != nil {
			t.Fatal(err)
		}
		if last, err := b.LastIndex(); last != 0 || err != nil {
			t.Errorf("it ends with entry %d: %v", last, err)
		}
		b.Close()
		if err := makeBolt(crashfs.NewErrors(vfs.OS, crashfs.Fail(crashfs.OpSyncDir, 1, syscall.EIO)), path); !errors.Is(err, syscall.EIO) {
			t.Errorf("a name that is not durable: %v", err)
		}
	}
}
