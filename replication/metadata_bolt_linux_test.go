//go:build ci

package replication

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/disktest"
	"github.com/fanfold/fanfold/internal/vfs"
)

// A disk that fails while the metadata's file is made, and forgets what was not synced,
// leaves what the next start can open; once it is made, what was stored is there.
func TestMetadataFileOnADiskThatFails(t *testing.T) {
	root := t.TempDir()
	image, disk := filepath.Join(root, "image"), filepath.Join(root, "disk")
	if err := disktest.MakeImage(image, 32<<20); err != nil {
		t.Skipf("no file system can be made: %v", err)
	}
	if err := os.Mkdir(disk, 0o700); err != nil {
		t.Fatal(err)
	}
	for call, made := int64(1), false; !made; call++ {
		if err := disktest.MountImage(image, disk); err != nil {
			t.Skipf("a disk of its own cannot be mounted here: %v", err)
		}
		path := filepath.Join(disk, "raft.db")
		store := func() error {
			b, err := openBolt(path)
			if err != nil {
				return err
			}
			defer b.Close()
			return b.StoreLog(&raft.Log{Index: 1, Term: 1, Data: []byte("x")})
		}
		err := makeBolt(crashfs.NewErrors(vfs.OS, func(op crashfs.Op) error {
			if op.Seq != call {
				return nil
			}
			return disktest.ShutDown(disk)
		}), path)
		if made = err == nil; made {
			if call < 4 {
				t.Errorf("it was made with %d calls", call)
			}
			if err := store(); err != nil {
				t.Error(err)
			}
			if err := disktest.ShutDown(disk); err != nil {
				disktest.Unmount(t, disk)
				t.Skipf("the file system cannot be made to fail: %v", err)
			}
		}
		disktest.Unmount(t, disk)
		if err := disktest.MountImage(image, disk); err != nil {
			t.Fatal(err)
		}
		if err := makeBolt(vfs.OS, path); err != nil {
			t.Errorf("after call %d: %v", call, err)
		}
		b, err := openBolt(path)
		if err != nil {
			t.Fatalf("after call %d: %v", call, err)
		}
		if last, err := b.LastIndex(); err != nil || (last == 1) != made {
			t.Errorf("after call %d it ends with entry %d: %v", call, last, err)
		}
		b.Close()
		if err := os.Remove(path); err != nil {
			t.Error(err)
		}
		disktest.Unmount(t, disk)
	}
}
