package crashfs

import (
	"fmt"
	"io/fs"
	"strings"
)

// ErrWindows is what a [Mem] returns for a call that works on Unix, but not with [vfs.Rooted] on
// Windows. So each test on a Mem also checks that the code keeps these rules:
//
//   - A directory is not renamed while a file below it is open.
//   - A move to another directory replaces no open file.
//   - A locked file is not removed, renamed or replaced.
//   - A file that is open only for reading is not synced.
//   - A name has none of the characters that Windows reserves, and does not end with a dot or a blank.
var ErrWindows = fmt.Errorf("not allowed on Windows: %w", fs.ErrPermission)

func (m *Mem) windowsRefusesName(name string) bool {
	return !m.opts.Unix && (strings.ContainsAny(name, `<>:"\|?*`) || strings.TrimRight(name, ". ") != name)
}

func (m *Mem) windowsRefusesRemove(n *memNode) bool { return !m.opts.Unix && n.locked }

// windowsRefusesRename is about n taking the place of target, which may be nil.
func (m *Mem) windowsRefusesRename(n, target *memNode, sameDir bool) bool {
	if m.opts.Unix {
		return false
	}
	if target != nil && (target.locked || !sameDir && m.inUse(target)) {
		return true
	}
	return n.locked || n.isDir() && m.inUse(n)
}

// inUse reports whether n, or a file below it, is open or locked.
func (m *Mem) inUse(n *memNode) bool {
	for _, child := range n.entries {
		if m.inUse(child) {
			return true
		}
	}
	return n.locked || m.handles[n] > 0
}
