package crashfs

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/fanfold/fanfold/internal/vfs"
)

// OpKind is what a call on a file system or a file does.
type OpKind uint8

// The calls that [Errors] shows to its hook.
const (
	OpCreate OpKind = iota
	OpOpen          // Open and OpenReadWrite
	OpRead
	OpWrite // WriteAt and WritevAt
	OpTruncate
	OpSync
	OpSize
	OpClose
	OpRemove
	OpRemoveAll
	OpRename
	OpMkdirAll
	OpSyncDir
	OpList
	OpStat
	OpLock

	opKinds
)

// String is the kind's name.
func (k OpKind) String() string {
	if k >= opKinds {
		return fmt.Sprintf("OpKind(%d)", uint8(k))
	}
	return [...]string{
		"create", "open", "read", "write", "truncate", "sync", "size", "close",
		"remove", "removeall", "rename", "mkdir", "syncdir", "list",
		"stat", "lock",
	}[k]
}

// Op is one call on an [Errors] file system.
type Op struct {
	Kind OpKind
	Path string // as given; for a file, the path with which it was opened
	New  string // a rename's target
	Off  int64  // where a read or write begins, or the new length of a truncated file, in bytes
	Len  int    // a read's or write's length in bytes
	Grow int64  // by how many bytes the call makes files longer; negative if it frees bytes
	N    int64  // counts the calls of this kind, from 1 on
	Seq  int64  // counts all calls, from 1 on
}

// ShortWrite is an error for hooks. The write writes its first N bytes and then fails with
// Err.
type ShortWrite struct {
	N   int
	Err error
}

// Error describes the failure.
func (e *ShortWrite) Error() string { return fmt.Sprintf("wrote %d bytes: %v", e.N, e.Err) }

// Unwrap returns the cause.
func (e *ShortWrite) Unwrap() error { return e.Err }

// Errors is a file system that calls a hook before each call. The hook can make the call
// fail. If it makes a Sync fail on a file of a [Mem], data is lost there as after a failed
// fsync (see the package's comment). It is safe for concurrent use.
type Errors struct {
	inner  vfs.FS
	inject func(Op) error
	seq    atomic.Int64
	counts [opKinds]atomic.Int64
}

// NewErrors returns inner with the hook inject. The hook is called before each call,
// perhaps by several goroutines. If it returns nil, the call goes to inner. Otherwise the
// call fails with the hook's error, wrapped in a *fs.PathError.
func NewErrors(inner vfs.FS, inject func(Op) error) *Errors {
	return &Errors{inner: inner, inject: inject}
}

// Count returns how many calls of the kind there were.
func (e *Errors) Count(kind OpKind) int64 { return e.counts[kind].Load() }

// ask numbers op and calls the hook.
func (e *Errors) ask(op Op) error {
	op.Seq = e.seq.Add(1)
	op.N = e.counts[op.Kind].Add(1)
	if err := e.inject(op); err != nil {
		return &fs.PathError{Op: op.Kind.String(), Path: op.Path, Err: err}
	}
	return nil
}

// size returns the length of the file name. It is zero for a directory or if there is no
// such file.
func (e *Errors) size(name string) int64 {
	info, err := e.inner.Stat(name)
	if err != nil || info.IsDir() {
		return 0
	}
	return info.Size()
}

// treeSize is the length of all files below name.
func (e *Errors) treeSize(name string) int64 {
	total := e.size(name)
	names, err := e.inner.List(name)
	if err != nil {
		return total // a file, or nothing
	}
	for _, n := range names {
		total += e.treeSize(filepath.Join(name, n))
	}
	return total
}

func (e *Errors) file(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &errorsFile{fs: e, inner: f}, nil
}

// Create implements [vfs.FS].
func (e *Errors) Create(name string) (vfs.File, error) {
	if err := e.ask(Op{Kind: OpCreate, Path: name}); err != nil {
		return nil, err
	}
	return e.file(e.inner.Create(name))
}

// Open implements [vfs.FS].
func (e *Errors) Open(name string) (vfs.File, error) {
	if err := e.ask(Op{Kind: OpOpen, Path: name}); err != nil {
		return nil, err
	}
	return e.file(e.inner.Open(name))
}

// OpenReadWrite implements [vfs.FS].
func (e *Errors) OpenReadWrite(name string) (vfs.File, error) {
	if err := e.ask(Op{Kind: OpOpen, Path: name}); err != nil {
		return nil, err
	}
	return e.file(e.inner.OpenReadWrite(name))
}

// Remove implements [vfs.FS].
func (e *Errors) Remove(name string) error {
	if err := e.ask(Op{Kind: OpRemove, Path: name, Grow: -e.size(name)}); err != nil {
		return err
	}
	return e.inner.Remove(name)
}

// RemoveAll implements [vfs.FS].
func (e *Errors) RemoveAll(name string) error {
	if err := e.ask(Op{Kind: OpRemoveAll, Path: name, Grow: -e.treeSize(name)}); err != nil {
		return err
	}
	return e.inner.RemoveAll(name)
}

// Rename implements [vfs.FS].
func (e *Errors) Rename(oldName, newName string) error {
	op := Op{Kind: OpRename, Path: oldName, New: newName, Grow: -e.size(newName)}
	if err := e.ask(op); err != nil {
		return err
	}
	return e.inner.Rename(oldName, newName)
}

// MkdirAll implements [vfs.FS].
func (e *Errors) MkdirAll(dir string) error {
	if err := e.ask(Op{Kind: OpMkdirAll, Path: dir}); err != nil {
		return err
	}
	return e.inner.MkdirAll(dir)
}

// SyncDir implements [vfs.FS].
func (e *Errors) SyncDir(dir string) error {
	if err := e.ask(Op{Kind: OpSyncDir, Path: dir}); err != nil {
		return err
	}
	return e.inner.SyncDir(dir)
}

// Volume implements [vfs.FS]. The hook gets an OpStat.
func (e *Errors) Volume(name string) (vfs.Volume, error) {
	if err := e.ask(Op{Kind: OpStat, Path: name}); err != nil {
		return vfs.Volume{}, err
	}
	return e.inner.Volume(name)
}

// VolumeID implements [vfs.FS]. The hook gets an OpStat.
func (e *Errors) VolumeID(name string) (string, error) {
	v, err := e.Volume(name)
	return v.ID, err
}

// List implements [vfs.FS].
func (e *Errors) List(dir string) ([]string, error) {
	if err := e.ask(Op{Kind: OpList, Path: dir}); err != nil {
		return nil, err
	}
	return e.inner.List(dir)
}

// Stat implements [vfs.FS].
func (e *Errors) Stat(name string) (fs.FileInfo, error) {
	if err := e.ask(Op{Kind: OpStat, Path: name}); err != nil {
		return nil, err
	}
	return e.inner.Stat(name)
}

// Lock implements [vfs.FS].
func (e *Errors) Lock(name string) (io.Closer, error) {
	if err := e.ask(Op{Kind: OpLock, Path: name}); err != nil {
		return nil, err
	}
	return e.inner.Lock(name)
}

// errorsFile is an open file of an [Errors] file system.
type errorsFile struct {
	fs    *Errors
	inner vfs.File
}

func (f *errorsFile) Name() string { return f.inner.Name() }

// OSFile returns nil, because reads of the operating system's file would not go through the
// hook.
func (f *errorsFile) OSFile() *os.File { return nil }

func (f *errorsFile) ReadAt(p []byte, off int64) (int, error) {
	if err := f.fs.ask(Op{Kind: OpRead, Path: f.Name(), Off: off, Len: len(p)}); err != nil {
		return 0, err
	}
	return f.inner.ReadAt(p, off)
}

func (f *errorsFile) WriteAt(p []byte, off int64) (int, error) {
	short, err := f.askWrite(len(p), off)
	if err == nil {
		return f.inner.WriteAt(p, off)
	}
	n, innerErr := f.inner.WriteAt(p[:short], off)
	if innerErr != nil {
		err = innerErr
	}
	return n, err
}

func (f *errorsFile) WritevAt(bufs [][]byte, off int64) (int, error) {
	var total int
	for _, b := range bufs {
		total += len(b)
	}
	short, err := f.askWrite(total, off)
	if err == nil {
		return f.inner.WritevAt(bufs, off)
	}
	var head [][]byte
	for _, b := range bufs {
		b = b[:min(len(b), short)]
		short -= len(b)
		head = append(head, b)
	}
	n, innerErr := f.inner.WritevAt(head, off)
	if innerErr != nil {
		err = innerErr
	}
	return n, err
}

// askWrite calls the hook for a write. If the write has to fail, short is how many of its
// bytes are written before.
func (f *errorsFile) askWrite(length int, off int64) (short int, err error) {
	op := Op{Kind: OpWrite, Path: f.Name(), Off: off, Len: length}
	if size, err := f.inner.Size(); err == nil {
		op.Grow = max(off+int64(length)-size, 0)
	}
	err = f.fs.ask(op)
	if pe, ok := err.(*fs.PathError); ok {
		if sw, ok := pe.Err.(*ShortWrite); ok {
			return min(max(sw.N, 0), length), err
		}
	}
	return 0, err
}

func (f *errorsFile) Size() (int64, error) {
	if err := f.fs.ask(Op{Kind: OpSize, Path: f.Name()}); err != nil {
		return 0, err
	}
	return f.inner.Size()
}

func (f *errorsFile) Truncate(size int64) error {
	op := Op{Kind: OpTruncate, Path: f.Name(), Off: size}
	if old, err := f.inner.Size(); err == nil {
		op.Grow = size - old
	}
	if err := f.fs.ask(op); err != nil {
		return err
	}
	return f.inner.Truncate(size)
}

func (f *errorsFile) Sync() error {
	if err := f.fs.ask(Op{Kind: OpSync, Path: f.Name()}); err != nil {
		f.FailSync()
		return err
	}
	return f.inner.Sync()
}

// FailSync passes a failed Sync on to a [Mem] below.
func (f *errorsFile) FailSync() {
	if inner, ok := f.inner.(interface{ FailSync() }); ok {
		inner.FailSync()
	}
}

// Close closes the file even if the hook makes the call fail.
func (f *errorsFile) Close() error {
	err := f.fs.ask(Op{Kind: OpClose, Path: f.Name()})
	if innerErr := f.inner.Close(); innerErr != nil {
		return innerErr
	}
	return err
}
