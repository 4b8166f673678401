package replication

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/raftextra"
	"github.com/fanfold/fanfold/internal/vfs"
)

// RecoverConfig names the metadata with which a cluster goes on after it has lost most of
// its voters.
type RecoverConfig struct {
	FS        vfs.FS // nil: vfs.OS
	Dir       string // has the metadata of a node that is stopped
	NodeID    int32
	Directory [16]byte
	Command   []byte // the first command of the metadata that go on; nil: none
}

// RecoverMetadata makes the metadata of one stopped node those of the whole cluster. This
// node is then the only voter. It is for a cluster that has lost the majority of its voters
// for good. A person has to decide that, because no program can tell a dead node from one
// that is cut off.
//
// Changes of topics, configs and nodes may be lost, although they were acknowledged, if
// they are not on this node. Other changes may appear that nobody was told about. So choose
// the node with the highest index (MetadataIndex).
//
// Nodes of the former majority must not run any more: they would go on as a cluster of
// their own. Remove them from this cluster, then start them with empty directories. If one
// is started with its old data, it follows if it can, without the lost changes. If it
// cannot, it says so.
//
// A configuration with this node alone is appended, in a new term. Raft uses the newest
// configuration in its log, committed or not. After an error the function can be called
// again.
func RecoverMetadata(cfg RecoverConfig) error {
	m, err := OpenStoppedMetadata(cfg.FS, cfg.Dir)
	if err != nil {
		return err
	}
	defer m.Close()
	return m.Recover(cfg.NodeID, cfg.Directory, cfg.Command)
}

// MetadataIndex returns the last entry of a stopped node's metadata. Of several nodes, the
// one with the higher term knows more. If the terms are equal, it is the one with the
// higher index.
func MetadataIndex(fsys vfs.FS, dir string) (index, term uint64, err error) {
	m, err := OpenStoppedMetadata(fsys, dir)
	if err != nil {
		return 0, 0, err
	}
	index, term = m.Last()
	return index, term, m.Close()
}

// stoppedMetadata implements raftextra.StoppedMetadata.
type stoppedMetadata struct {
	dir           string
	store         MetadataStore
	snapshot      []byte // the state up to snapshotIndex, which is 0 without a snapshot
	snapshotIndex uint64
	last          logPosition
}

func (m *stoppedMetadata) Last() (index, term uint64) { return m.last.index, m.last.term }

func (m *stoppedMetadata) Close() error { return m.store.Close() }

func (m *stoppedMetadata) Recover(node int32, directory [16]byte, command []byte) error {
	g := &MetadataGroup{cfg: MetadataConfig{NodeID: node, ServerID: fmt.Sprint(node)}}
	conf := raft.Configuration{Servers: []raft.Server{{
		Suffrage: raft.Voter, ID: g.serverID(), Address: g.address(Member{Node: node, Directory: directory}),
	}}}
	term, err := m.store.GetUint64([]byte(keyCurrentTerm))
	if err != nil && err.Error() != errNotFound.Error() {
		return fmt.Errorf("recover metadata: %w", err)
	}
	term = max(term, m.last.term) + 1
	if err := m.store.SetUint64([]byte(keyCurrentTerm), term); err != nil {
		return fmt.Errorf("recover metadata: %w", err)
	}
	added := []*raft.Log{{Index: m.last.index + 1, Term: term, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(conf)}}
	if command != nil {
		added = append(added, &raft.Log{Index: m.last.index + 2, Term: term, Type: raft.LogCommand, Data: command})
	}
	if err := m.store.StoreLogs(added); err != nil {
		return fmt.Errorf("recover metadata: %w", err)
	}
	return nil
}

func (m *stoppedMetadata) Replay(restore func(state []byte) error, apply func(index uint64, command []byte)) (err error) {
	if m.snapshotIndex > 0 {
		err = restore(m.snapshot)
	}
	for index := m.snapshotIndex + 1; err == nil && index <= m.last.index; index++ {
		var entry raft.Log
		if err = m.store.GetLog(index, &entry); err == nil && entry.Type == raft.LogCommand {
			apply(index, entry.Data)
		}
	}
	if err != nil {
		return fmt.Errorf("metadata in %s: %w", m.dir, err)
	}
	return nil
}

// OpenStoppedMetadata opens the metadata of a node that is stopped. A nil fsys means vfs.OS.
// It is not for use outside this module, and may change in any release.
func OpenStoppedMetadata(fsys vfs.FS, dir string) (raftextra.StoppedMetadata, error) {
	if fsys == nil {
		fsys = vfs.OS
	}
	has, err := HasMetadata(fsys, dir)
	if err == nil && !has {
		err = errors.New("there are none of a cluster")
	}
	if err != nil {
		return nil, fmt.Errorf("metadata in %s: %w", dir, err)
	}
	store, err := openMetadataStore(fsys, dir)
	if err != nil {
		return nil, fmt.Errorf("metadata in %s: %w", dir, err)
	}
	snapshot, _, err := (&snapshotStore{fs: fsys, dir: dir}).load()
	var last logPosition
	if err == nil {
		err = fitLog(store, snapshot)
	}
	if err == nil {
		last, err = lastEntry(store)
	}
	if err != nil {
		store.Close()
		return nil, fmt.Errorf("metadata in %s: %w", dir, err)
	}
	if last.index < snapshot.index {
		last = logPosition{snapshot.index, snapshot.term}
	}
	return &stoppedMetadata{dir: dir, store: store, snapshot: snapshot.state, snapshotIndex: snapshot.index, last: last}, nil
}
