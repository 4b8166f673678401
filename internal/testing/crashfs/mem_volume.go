package crashfs

import (
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/fanfold/fanfold/internal/vfs"
)

// memVolume is a file system that is mounted in a [Mem]. Number 0 is the root's.
type memVolume struct {
	root string
	down bool // shut down after an error
}

// Mount makes dir, which must be empty, the root of another file system. It stays mounted after a
// crash. Files cannot be renamed from one file system to the other, and SyncFS syncs one of them.
func (m *Mem) Mount(dir string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	n, err := m.find(dir)
	switch {
	case err != nil:
	case !n.isDir():
		err = syscall.ENOTDIR
	case n.mounted || n == m.root:
		err = syscall.EBUSY
	case len(n.entries) > 0:
		err = syscall.ENOTEMPTY
	}
	if err != nil {
		return pathError("mount", dir, err)
	}
	parts := splitPath(dir)
	for i := range parts {
		above, _ := walk(m.root, parts[:i]) // it was found
		m.flushDir(above, m.seq)
	}
	n.mounted, n.volume = true, len(m.volumes)
	m.volumes = append(m.volumes, memVolume{root: "/" + strings.Join(parts, "/")})
	return nil
}

// ShutDown makes the file system that holds dir fail from now on, as ext4 does after an error.
// Each call returns EIO. A loss of power ends that,
// because the file system is then mounted anew. Crash with KeepAll does not end it.
func (m *Mem) ShutDown(dir string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.volumes[m.volumeOf(dir)].down = true
}

// Volume implements [vfs.FS].
func (m *Mem) Volume(name string) (vfs.Volume, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.dead {
		return vfs.Volume{}, pathError("stat", name, ErrCrashed)
	}
	v := m.volumeOf(name)
	return vfs.Volume{ID: strconv.Itoa(v), Root: m.volumes[v].root}, nil
}

// VolumeID implements [vfs.FS].
func (m *Mem) VolumeID(name string) (string, error) {
	v, err := m.Volume(name)
	return v.ID, err
}

// volumeOf is the number of the file system that holds name, or would.
func (m *Mem) volumeOf(name string) int {
	n := m.root
	for _, part := range splitPath(name) {
		next := n.entries[part]
		if next == nil {
			break
		}
		n = next
	}
	return n.volume
}

// works is why nothing can be done with n, or nil.
func (m *Mem) works(n *memNode) error {
	if m.volumes[n.volume].down {
		return syscall.EIO
	}
	return nil
}

// on are those of the nodes that are on the file system of that number.
func (l *dirtyList) on(volume int) []*memNode {
	return slices.DeleteFunc(slices.Clone(l.nodes), func(n *memNode) bool { return n.volume != volume })
}
