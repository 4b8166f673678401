package log

import (
	"sync"

	"github.com/fanfold/fanfold/internal/vfs"
)

// volumes keeps what the logs of one file system share, for each file system that a
// node's logs are on: a topic's directory may be a link to another disk, or one may be
// mounted there.
type volumes[T any] struct {
	fs  vfs.FS
	dir string // on the first of them

	mu     sync.Mutex
	first  string // its id; empty: not asked for yet
	others map[string]T
}

// find returns the value for the file system that holds dir, or will hold it. That is first or,
// for another file system, what make returned at its first call. root is a directory of that file
// system which exists as long as it is mounted.
func (v *volumes[T]) find(dir string, first T, make func(root string) T) (T, error) {
	id, err := v.fs.VolumeID(dir)
	if err != nil {
		return first, err
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.first == "" {
		own, err := v.fs.VolumeID(v.dir)
		if err != nil {
			return first, err
		}
		v.first = own
	}
	if id == v.first {
		return first, nil
	}
	found, ok := v.others[id]
	if !ok {
		at, err := v.fs.Volume(dir)
		if err != nil {
			return first, err
		}
		found = make(at.Root)
		if v.others == nil {
			v.others = map[string]T{}
		}
		v.others[id] = found
	}
	return found, nil
}

// each calls do for the values of all file systems except the first.
func (v *volumes[T]) each(do func(T)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, other := range v.others {
		do(other)
	}
}
