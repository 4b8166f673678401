package replication

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"runtime"
	"sync/atomic"

	"github.com/hashicorp/raft"
	berrors "go.etcd.io/bbolt/errors"

	"github.com/fanfold/fanfold/internal/vfs"
)

// MetadataStore holds the log, the terms and the votes of the metadata group.
type MetadataStore interface {
	raft.LogStore
	raft.StableStore
	io.Closer
}

func openMetadataStore(fsys vfs.FS, dir string) (MetadataStore, error) {
	if !vfs.IsOS(fsys) {
		return OpenMetadataFile(fsys, dir)
	}
	path := filepath.Join(dir, "raft.db")
	if err := makeBolt(fsys, path); err != nil {
		return nil, fmt.Errorf("make %s: %w", path, err)
	}
	reserve, _ := fsys.(*vfs.Reserve)
	if reserve == nil {
		reserve = vfs.NewReserve(fsys)
	}
	var bolt MetadataStore
	err := reserve.Do(path, 0, func() (err error) { bolt, err = openBolt(path); return err })
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return reservedStore{bolt, reserve, path}, nil
}

// reservedStore is a MetadataStore on the node's file system. If a write finds no space, it
// is done again with space from the disk's reserve. This is safe because each write is a
// transaction: if it fails, it leaves nothing behind.
type reservedStore struct {
	MetadataStore
	reserve *vfs.Reserve
	path    string
}

func (s reservedStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

func (s reservedStore) StoreLogs(logs []*raft.Log) error {
	var bytes int64
	for _, l := range logs {
		bytes += int64(len(l.Data))
	}
	return s.reserve.Do(s.path, bytes, func() error { return s.MetadataStore.StoreLogs(logs) })
}

func (s reservedStore) DeleteRange(first, last uint64) error {
	return s.reserve.Do(s.path, 0, func() error { return s.MetadataStore.DeleteRange(first, last) })
}

func (s reservedStore) Set(k, v []byte) error {
	return s.reserve.Do(s.path, 0, func() error { return s.MetadataStore.Set(k, v) })
}

func (s reservedStore) SetUint64(k []byte, v uint64) error {
	return s.reserve.Do(s.path, 0, func() error { return s.MetadataStore.SetUint64(k, v) })
}

// metadataStore is a MetadataStore that ends the raft instance on an error. Otherwise raft
// would panic if it cannot store a term. If it cannot store entries, it would go on with a
// last index that does not match its log.
type metadataStore struct {
	MetadataStore
	g    *MetadataGroup
	live bool // raft's goroutines call it; before that, errors are returned

	enters func(term uint64) // called before a term is written; nil while live is false
	cut    atomic.Bool       // entries were deleted after the last ones were stored
}

func (s *metadataStore) end(err error) error {
	if err == nil || !s.live {
		return err
	}
	select {
	case s.g.failed <- err:
	default:
	}
	runtime.Goexit()
	return nil
}

// GetLog ends raft's goroutine on errors over which raft would panic. raft.ErrLogNotFound
// is returned, because raft understands it.
func (s *metadataStore) GetLog(index uint64, l *raft.Log) error {
	err := s.MetadataStore.GetLog(index, l)
	if errors.Is(err, raft.ErrLogNotFound) || errors.Is(err, berrors.ErrDatabaseNotOpen) {
		return err // raft's metrics may ask for an entry beyond the end
	}
	return s.end(err)
}

func (s *metadataStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs stores entries, and notes a new configuration. It counts from now on, committed
// or not.
func (s *metadataStore) StoreLogs(logs []*raft.Log) error {
	if err := s.timed(func() error { return s.MetadataStore.StoreLogs(logs) }); err != nil {
		return s.end(err)
	}
	newest := logs[len(logs)-1]
	s.g.setLast(logPosition{newest.Index, newest.Term})
	s.g.recovered()
	if s.cut.Swap(false) {
		s.g.configurationCut()
	}
	for _, l := range logs {
		if l.Type == raft.LogConfiguration && s.live {
			s.g.setServers(raft.DecodeConfiguration(l.Data).Servers)
		}
	}
	return nil
}

func (s *metadataStore) SetUint64(k []byte, v uint64) error {
	if s.live && string(k) == keyCurrentTerm {
		s.enters(v)
	}
	return s.end(s.timed(func() error { return s.MetadataStore.SetUint64(k, v) }))
}

func (s *metadataStore) Set(k, v []byte) error {
	return s.end(s.timed(func() error { return s.MetadataStore.Set(k, v) }))
}

// DeleteRange cuts the log. If it returned an error, raft would go on with a last index
// that does not match its log.
func (s *metadataStore) DeleteRange(first, last uint64) error {
	if first <= s.g.applied.Load() && last >= s.g.lastPosition().index {
		return s.end(fmt.Errorf("the leader's metadata contradict entry %d, which was committed here: the cluster was recovered without this node; remove it from the cluster, and add it with an empty directory", first))
	}
	if err := s.timed(func() error { return s.MetadataStore.DeleteRange(first, last) }); err != nil {
		return s.end(err)
	}
	s.cut.Store(true)
	newest, err := lastEntry(s.MetadataStore)
	if err == nil && newest.index > 0 {
		s.g.setLast(newest)
	}
	return s.end(err)
}

// timed runs a write and notes when it began, so that a hanging disk is noticed.
func (s *metadataStore) timed(write func() error) error {
	if s.g.candidate.node != nil {
		s.g.candidate.beginWrite()
		defer s.g.candidate.endWrite()
	}
	return write()
}

func (g *MetadataGroup) lastPosition() logPosition {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.last
}

func (g *MetadataGroup) setLast(at logPosition) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.last = at
}

// HasMetadata reports whether a directory has the metadata of a cluster. It returns false
// if the directory is empty.
func HasMetadata(fsys vfs.FS, dir string) (bool, error) {
	if fsys == nil {
		fsys = vfs.OS
	}
	switch _, err := fsys.Stat(dir); {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err != nil:
		return false, fmt.Errorf("open metadata: %w", err)
	}
	store, err := openMetadataStore(fsys, dir)
	if err != nil {
		return false, fmt.Errorf("open metadata: %w", err)
	}
	defer store.Close()
	return hasState(store, &snapshotStore{fs: fsys, dir: dir})
}

// hasState reports whether there is a log or a snapshot. If there is only a term, the node
// has heard of it and has got no metadata yet.
func hasState(store MetadataStore, snaps *snapshotStore) (bool, error) {
	last, err := store.LastIndex()
	if err != nil {
		return false, fmt.Errorf("read metadata: %w", err)
	}
	if last > 0 {
		return true, nil
	}
	_, found, err := snaps.load()
	return found, err
}

// prepare brings the files into the form that raft needs, and the machine to the snapshot.
// It returns the last entry.
func (g *MetadataGroup) prepare(st *metadataStore, snaps *snapshotStore) (last logPosition, err error) {
	exists, err := hasState(st.MetadataStore, snaps)
	if err != nil {
		return last, err
	}
	if !exists && (g.cfg.Router == nil || g.cfg.Bootstrap) {
		return logPosition{1, 1}, g.bootstrap(st)
	}
	m, found, err := snaps.load()
	if err != nil {
		return last, err
	}
	if found {
		if err := fitLog(st.MetadataStore, m); err != nil {
			return last, err
		}
	}
	// If an instance is started after a failure, the machine is ahead of any snapshot.
	if m.index > g.applied.Load() {
		if err := g.cfg.Machine.Restore(m.state); err != nil {
			return last, fmt.Errorf("restore metadata: %w", err)
		}
		g.advance(m.index)
	}
	if last, err = lastEntry(st.MetadataStore); err == nil && last.index < m.index {
		last = logPosition{m.index, m.term}
	}
	return last, err
}

// lastEntry returns the last entry of a log, and zero if the log is empty.
func lastEntry(store MetadataStore) (logPosition, error) {
	last, err := store.LastIndex()
	if err != nil || last == 0 {
		return logPosition{}, err
	}
	var l raft.Log
	if err := store.GetLog(last, &l); err != nil {
		return logPosition{}, err
	}
	return logPosition{last, l.Term}, nil
}

// bootstrap begins a log with a configuration that has only this node.
func (g *MetadataGroup) bootstrap(st *metadataStore) error {
	conf := raft.Configuration{Servers: []raft.Server{{
		Suffrage: raft.Voter, ID: g.serverID(), Address: g.address(Member{Node: g.cfg.NodeID, Directory: g.cfg.Directory}),
	}}}
	// The log comes first, because its presence says that everything was begun.
	err := st.StoreLog(&raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(conf)})
	if err == nil {
		err = st.SetUint64([]byte(keyCurrentTerm), 1)
	}
	if err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	return nil
}

// fitLog makes the log fit the snapshot. Entries are removed if they end before the
// snapshot, or contradict it. The snapshot has everything that they say.
func fitLog(store MetadataStore, m manifest) error {
	first, err := store.FirstIndex()
	if err != nil {
		return err
	}
	last, err := store.LastIndex()
	if err != nil {
		return err
	}
	if term, err := store.GetUint64([]byte(keyCurrentTerm)); err != nil && err.Error() != errNotFound.Error() {
		return err
	} else if term < m.term {
		if err := store.SetUint64([]byte(keyCurrentTerm), m.term); err != nil {
			return err
		}
	}
	if last == 0 || first == m.index+1 {
		return nil
	}
	if first > m.index {
		return fmt.Errorf("log begins at entry %d, its snapshot is of entry %d: restore the directory, or remove this node from the cluster and add it with an empty one", first, m.index)
	}
	if last >= m.index {
		var l raft.Log
		if err := store.GetLog(m.index, &l); err != nil {
			return err
		}
		if l.Term == m.term {
			return nil
		}
	}
	return store.DeleteRange(first, last)
}
