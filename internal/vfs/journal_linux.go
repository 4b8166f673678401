package vfs

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// flushWithoutJournal completes a syncfs of ext4, on which fd is a directory.
//
// Without a journal, syncfs flushes the disk's cache first, and writes the inodes afterwards
// (sync_filesystem in Linux's fs/sync.c). They say how long files are, and which blocks have
// data. So a power loss could still take what was appended. There, a sync of any file flushes
// the cache once more. With a journal, the inodes are in its commit, and nothing is left to do.
func flushWithoutJournal(fd int, id unix.Fsid) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil {
		return err
	}
	key := ext4{uint64(st.Dev), id}
	has, known := journals.Load(key)
	if !known {
		has = hasJournal(key.device)
		journals.Store(key, has)
	}
	if has.(bool) {
		return nil
	}
	return unix.Fdatasync(fd)
}

// ext4 names one such file system. The number of a device alone may be used again for another.
type ext4 struct {
	device uint64
	id     unix.Fsid
}

// journals has the result of hasJournal for each ext4.
var journals sync.Map

// hasJournal reports whether the ext4 on a device is known to have a journal. Then sysfs has the
// number of the thread that writes it, and otherwise "<none>".
func hasJournal(device uint64) bool {
	link, err := os.Readlink(inSysfs(device))
	if err != nil {
		return false
	}
	thread, err := os.ReadFile(filepath.Join("/sys/fs/ext4", filepath.Base(link), "journal_task"))
	if err != nil {
		return false
	}
	_, err = strconv.Atoi(strings.TrimSpace(string(thread)))
	return err == nil
}

// inSysfs returns the link to the directory that describes a block device.
func inSysfs(device uint64) string {
	return fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(device), unix.Minor(device))
}
