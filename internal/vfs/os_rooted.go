package vfs

import (
	"cmp"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// Rooted is what [OS] is on Windows. It works on all systems, so that tests can run it anywhere.
//
// On Windows, a file from os.OpenFile cannot be renamed or removed while it is open, and os.Rename
// replaces no open file. The methods of os.Root allow all that: they open with FILE_SHARE_DELETE,
// and rename and remove with POSIX semantics, which NTFS has since Windows 10, version 1809.
// os.RemoveAll removes in the same way.
var Rooted FS = rootedFS{}

type rootedFS struct{ osFS }

// inParent calls do with the directory of name, and the name in it.
func inParent(op, name string, do func(dir *os.Root, base string) error) error {
	parent, base := filepath.Split(filepath.Clean(name))
	dir, err := os.OpenRoot(cmp.Or(parent, "."))
	if err == nil {
		defer dir.Close()
		err = do(dir, base)
	}
	if err != nil { // it has only a part of the path
		return &fs.PathError{Op: op, Path: name, Err: cmp.Or(errors.Unwrap(err), err)}
	}
	return nil
}

func openRooted(name string, flag int) (file File, err error) {
	err = inParent("open", name, func(dir *os.Root, base string) error {
		f, err := dir.OpenFile(base, flag, 0o640)
		if err == nil {
			file = &osFile{f}
		}
		return err
	})
	return file, err
}

func (rootedFS) Create(name string) (File, error) {
	return openRooted(name, os.O_RDWR|os.O_CREATE|os.O_EXCL)
}
func (rootedFS) Open(name string) (File, error)          { return openRooted(name, os.O_RDONLY) }
func (rootedFS) OpenReadWrite(name string) (File, error) { return openRooted(name, os.O_RDWR) }
func (rootedFS) Remove(name string) error                { return inParent("remove", name, (*os.Root).Remove) }

func (rootedFS) Rename(oldName, newName string) error {
	if filepath.Dir(oldName) != filepath.Dir(newName) {
		return os.Rename(oldName, newName) // a root above both would follow no link that leaves it
	}
	return inParent("rename", oldName, func(dir *os.Root, base string) error {
		return dir.Rename(base, filepath.Base(newName))
	})
}
