package replication

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/fanfold/fanfold/internal/vfs"
)

const boltLockTimeout = 2 * time.Second

// checkedStore adds checksums to a MetadataStore, which would not notice by itself if its
// bytes change:
//
//	entry   behind its extensions: CRC of index, term (uint64 × 2), type (uint8),
//	        data and extensions
//	value   behind it, under the key with the suffix .crc32c: CRC of key and value
//
// Earlier releases wrote no CRC. Their entries have no extensions, and their values are
// only under the keys themselves. All numbers are big-endian.
type checkedStore struct{ MetadataStore }

const (
	sumBytes  = 4
	sumSuffix = ".crc32c"
)

// makeBolt creates an empty store if there is none. After a crash there is either nothing
// or a store that can be opened. The name of a store that exists is made durable before the
// store is used.
func makeBolt(fsys vfs.FS, path string) error {
	there, err := exists(fsys, path)
	if err != nil {
		return err
	}
	if !there {
		tmp := path + ".tmp"
		if err := fsys.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		empty, err := raftboltdb.New(boltOptions(tmp))
		if err == nil {
			err = empty.Close()
		}
		if err == nil {
			err = fsys.Rename(tmp, path)
		}
		if err != nil {
			return err
		}
	}
	return fsys.SyncDir(filepath.Dir(path))
}

func boltOptions(path string) raftboltdb.Options {
	return raftboltdb.Options{
		Path:                    path,
		BoltOptions:             &bbolt.Options{Timeout: boltLockTimeout},
		MsgpackUseNewTimeFormat: true,
	}
}

// openBolt opens the store and reads all of it. bbolt panics if a page is damaged, and
// reads invalid memory if the file was shortened.
func openBolt(path string) (bolt MetadataStore, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			bolt, err = nil, fmt.Errorf("file is damaged: %v", p)
		}
	}()
	plain, err := raftboltdb.New(boltOptions(path))
	if err != nil {
		return nil, err
	}
	s := checkedStore{&preloadedStore{MetadataStore: plain, path: path}}
	if err := s.check(); err != nil {
		_ = plain.Close() // nothing was written
		return nil, fmt.Errorf("file is damaged: %w", err)
	}
	return s, nil
}

// check reads everything, to find damage.
func (s checkedStore) check() error {
	first, err := s.FirstIndex()
	if err != nil {
		return err
	}
	last, err := s.LastIndex()
	if err != nil {
		return err
	}
	if first > last {
		return fmt.Errorf("its entries begin with %d and end with %d", first, last)
	}
	for index := first; index <= last && last > 0; index++ {
		if err := s.GetLog(index, new(raft.Log)); err != nil {
			return fmt.Errorf("entry %d: %w", index, err)
		}
	}
	if s.GetLog(first-1, new(raft.Log)) == nil {
		return fmt.Errorf("its entries begin with %d, and there is one before", first)
	}
	for _, key := range []string{keyCurrentTerm, keyLastVoteTerm} {
		if _, err := s.GetUint64([]byte(key)); err != nil && (!isNotFound(err) || key == keyCurrentTerm && last > 1) {
			return err
		}
	}
	if _, err := s.Get([]byte(keyLastVoteCand)); err != nil && !isNotFound(err) {
		return err
	}
	return nil
}

func isNotFound(err error) bool { return err.Error() == errNotFound.Error() }

func entrySum(l *raft.Log, extensions []byte) uint32 {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 17), l.Index)
	b = append(binary.BigEndian.AppendUint64(b, l.Term), byte(l.Type))
	sum := crc32.Update(crc32.Checksum(b, castagnoli), castagnoli, l.Data)
	return crc32.Update(sum, castagnoli, extensions)
}

func valueSum(k, v []byte) uint32 { return crc32.Update(crc32.Checksum(k, castagnoli), castagnoli, v) }

// cutSum splits what was stored into the value and its CRC.
func cutSum(b []byte) (value []byte, sum uint32, ok bool) {
	n := len(b) - sumBytes
	if n < 0 {
		return nil, 0, false
	}
	return b[:n:n], binary.BigEndian.Uint32(b[n:]), true
}

func (s checkedStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

func (s checkedStore) StoreLogs(logs []*raft.Log) error {
	summed := make([]*raft.Log, len(logs))
	for i, l := range logs {
		c := *l // raft goes on using its own
		c.Extensions = binary.BigEndian.AppendUint32(append([]byte(nil), l.Extensions...), entrySum(l, l.Extensions))
		summed[i] = &c
	}
	return s.MetadataStore.StoreLogs(summed)
}

func (s checkedStore) GetLog(index uint64, l *raft.Log) error {
	if err := s.MetadataStore.GetLog(index, l); err != nil {
		return err
	}
	if len(l.Extensions) == 0 {
		return nil
	}
	extensions, sum, ok := cutSum(l.Extensions)
	if !ok || l.Index != index || sum != entrySum(l, extensions) {
		return fmt.Errorf("entry %d is not as it was stored: its checksum is wrong", index)
	}
	l.Extensions = extensions
	return nil
}

func (s checkedStore) SetUint64(k []byte, v uint64) error {
	return s.Set(k, binary.BigEndian.AppendUint64(nil, v))
}

func (s checkedStore) GetUint64(k []byte) (uint64, error) {
	v, err := s.Get(k)
	if err != nil {
		return 0, err
	}
	if len(v) != 8 {
		return 0, fmt.Errorf("%s is of %d bytes", k, len(v))
	}
	return binary.BigEndian.Uint64(v), nil
}

func summedKey(k []byte) []byte { return append(append([]byte(nil), k...), sumSuffix...) }

func (s checkedStore) Set(k, v []byte) error {
	return s.MetadataStore.Set(summedKey(k), binary.BigEndian.AppendUint32(append([]byte(nil), v...), valueSum(k, v)))
}

// Get returns the error for missing values unwrapped, because raft compares its text.
func (s checkedStore) Get(k []byte) ([]byte, error) {
	b, err := s.MetadataStore.Get(summedKey(k))
	if err != nil && isNotFound(err) {
		return s.MetadataStore.Get(k)
	}
	if err != nil {
		return nil, err
	}
	v, sum, ok := cutSum(b)
	if !ok || sum != valueSum(k, v) {
		return nil, fmt.Errorf("%s is not as it was stored: its checksum is wrong", k)
	}
	return v, nil
}
