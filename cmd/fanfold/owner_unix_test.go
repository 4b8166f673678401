//go:build (ci || processes) && unix

package main

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

func TestFilesOfARepairGoToTheBrokersUser(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("only root can give files away")
	}
	const user = 4321
	dir, began := t.TempDir(), time.Now()
	older, written := filepath.Join(dir, "older"), filepath.Join(dir, "written")
	writeFile(t, older, "")
	writeFile(t, written, "")
	if err := errors.Join(os.Chown(dir, user, user), os.Chtimes(older, began, began.Add(-time.Hour)), giveToOwner(dir, began)); err != nil {
		t.Fatal(err)
	}
	for name, owner := range map[string]uint32{older: 0, written: user} {
		if info, err := os.Stat(name); err != nil || info.Sys().(*syscall.Stat_t).Uid != owner {
			t.Errorf("%s does not belong to user %d: %v", name, owner, err)
		}
	}
}
