package vfs

import (
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/fanfold/fanfold/internal/testing/disktest"
)

// flushesOf returns how often a device's cache was flushed.
func flushesOf(t *testing.T, device uint64) int {
	t.Helper()
	const field = 15 // since Linux 5.5
	stat, err := os.ReadFile(filepath.Join(inSysfs(device), "stat"))
	fields := strings.Fields(string(stat))
	if err != nil || len(fields) <= field {
		t.Skipf("this system does not count the flushes of a disk: %q, %v", stat, err)
	}
	n, err := strconv.Atoi(fields[field])
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// Without a journal, a sync of the whole file system ends with one more flush.
func TestInodesAreFlushed(t *testing.T) {
	for feature, journal := range map[string]bool{"has_journal": true, "^has_journal": false} {
		t.Run(feature, func(t *testing.T) {
			dir := disktest.Ext4(t, 16<<20, "-O", feature)
			f, err := os.Create(filepath.Join(dir, "f"))
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			var st unix.Stat_t
			if err := unix.Stat(dir, &st); err != nil {
				t.Fatal(err)
			}
			flushes := func(sync func() error) int {
				least := math.MaxInt // the system may add some of its own
				for range 5 {
					before := flushesOf(t, uint64(st.Dev))
					if _, err := f.Write(make([]byte, 5000)); err != nil {
						t.Fatal(err)
					}
					if err := sync(); err != nil {
						t.Fatal(err)
					}
					least = min(least, flushesOf(t, uint64(st.Dev))-before)
				}
				return least
			}
			bare := flushes(func() error { return unix.Syncfs(int(f.Fd())) })
			if bare == 0 {
				t.Skip("the disk has no cache to flush")
			}
			got := flushes(func() error { return OS.SyncFS(dir) })
			if hasJournal(uint64(st.Dev)) != journal || !journal && got <= bare {
				t.Errorf("%d flushes, and %d of syncfs alone; a journal was found: %v", got, bare, hasJournal(uint64(st.Dev)))
			}
		})
	}
}
