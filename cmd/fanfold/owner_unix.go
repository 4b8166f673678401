//go:build unix

package main

import (
	"errors"
	"io/fs"
	"os"
	"syscall"
	"time"
)

// giveToOwner gives the files that root has just written in a directory to the directory's owner. After a
// repair under sudo, the broker's own user could not read them otherwise.
func giveToOwner(dir string, since time.Time) error {
	if os.Geteuid() != 0 {
		return nil
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	info, err := root.Stat(".")
	if err != nil {
		return err
	}
	owner := info.Sys().(*syscall.Stat_t)
	if owner.Uid == 0 {
		return nil
	}
	since = since.Add(-time.Second) // the times of files are coarse
	entries, err := fs.ReadDir(root.FS(), ".")
	for _, e := range entries {
		info, gone := root.Lstat(e.Name())
		if gone != nil || !info.Mode().IsRegular() || info.ModTime().Before(since) {
			continue
		}
		if file := info.Sys().(*syscall.Stat_t); file.Uid == 0 && file.Nlink == 1 {
			err = errors.Join(err, root.Lchown(e.Name(), int(owner.Uid), int(owner.Gid)))
		}
	}
	return err
}
