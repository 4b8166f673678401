// Package secretfile writes files with secrets: only their owner can read them, and a crash
// leaves the old file or the new one. It has no state and starts no goroutines.
package secretfile

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"

	"github.com/fanfold/fanfold/internal/vfs"
)

// Write replaces a file. A symbolic link to the file stays a link. A path that is not a regular
// file, such as /dev/null, is not replaced.
func Write(path string, data []byte) error {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file, and cannot be replaced", path)
	}
	dir := filepath.Dir(path)
	f, err := os.CreateTemp(dir, filepath.Base(path)+".*") // with mode 0600
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	err = errors.Join(err, f.Sync(), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return vfs.OS.SyncDir(dir)
}

// Shared reports whether every user of the machine can read a file. On Windows, file modes do not
// show this.
func Shared(info os.FileInfo) bool {
	return runtime.GOOS != "windows" && info.Mode().Perm()&0o007 != 0
}
