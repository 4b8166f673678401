//go:build ci

package replication

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"
)

// A page that is not cached when bbolt uses it would stop the whole process if the disk hangs.
func TestMetadataFileIsCachedBeforeEachUse(t *testing.T) {
	file, err := os.Create(filepath.Join(t.TempDir(), "raft.db"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	content := make([]byte, 1<<20)
	_, err = file.Write(content)
	if err = errors.Join(err, file.Sync()); err != nil {
		t.Fatal(err)
	}
	cached := func() bool {
		n, _ := unix.Preadv2(int(file.Fd()), [][]byte{content}, 0, unix.RWF_NOWAIT)
		return n == len(content)
	}
	if !cached() {
		t.Skip("this file system does not report which pages are cached")
	}
	synctest.Test(t, func(t *testing.T) {
		s := &preloadedStore{MetadataStore: inMemory{raft.NewInmemStore()}, path: file.Name()}
		for name, use := range map[string]func(){
			"FirstIndex":  func() { _, _ = s.FirstIndex() },
			"LastIndex":   func() { _, _ = s.LastIndex() },
			"GetLog":      func() { _ = s.GetLog(1, new(raft.Log)) },
			"StoreLogs":   func() { _ = s.StoreLogs([]*raft.Log{{Index: 1}}) },
			"DeleteRange": func() { _ = s.DeleteRange(1, 1) },
			"Get":         func() { _, _ = s.Get(nil) },
			"Set":         func() { _ = s.Set(nil, nil) },
		} {
			<-time.After(preloadLasts)
			if err := unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED); err != nil {
				t.Fatal(err)
			}
			use()
			if !cached() {
				t.Errorf("%s has not read the file", name)
			}
		}
	})
}

type inMemory struct{ *raft.InmemStore }

func (inMemory) Close() error { return nil }
