package replication

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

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
	if cfg.FS == nil {
		cfg.FS = vfs.OS
	}
	store, last, err := openStopped(cfg.FS, cfg.Dir)
	if err != nil {
		return err
	}
	defer store.Close()
	g := &MetadataGroup{cfg: MetadataConfig{NodeID: cfg.NodeID, ServerID: fmt.Sprint(cfg.NodeID)}}
	conf := raft.Configuration{Servers: []raft.Server{{
		Suffrage: raft.Voter, ID: g.serverID(), Address: g.address(Member{Node: cfg.NodeID, Directory: cfg.Directory}),
	}}}
	term, err := store.GetUint64([]byte(keyCurrentTerm))
	if err != nil && err.Error() != errNotFound.Error() {
		return fmt.Errorf("recover metadata: %w", err)
	}
	term = max(term, last.term) + 1
	if err := store.SetUint64([]byte(keyCurrentTerm), term); err != nil {
		return fmt.Errorf("recover metadata: %w", err)
	}
	added := []*raft.Log{{Index: last.index + 1, Term: term, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(conf)}}
	if cfg.Command != nil {
		added = append(added, &raft.Log{Index: last.index + 2, Term: term, Type: raft.LogCommand, Data: cfg.Command})
	}
	if err := store.StoreLogs(added); err != nil {
		return fmt.Errorf("recover metadata: %w", err)
	}
	return nil
}

// MetadataIndex returns the last entry of a stopped node's metadata. Of several nodes, the
// one with the higher term knows more. If the terms are equal, it is the one with the
// higher index.
func MetadataIndex(fsys vfs.FS, dir string) (index, term uint64, err error) {
	if fsys == nil {
		fsys = vfs.OS
	}
	store, last, err := openStopped(fsys, dir)
	if err != nil {
		return 0, 0, err
	}
	return last.index, last.term, store.Close()
}

// replayMetadata implements raftextra.ReplayMetadata.
func replayMetadata(dir string, machine MetadataMachine) error {
	store, last, err := openStopped(vfs.OS, dir)
	if err != nil {
		return err
	}
	defer store.Close()
	snapshot, found, err := (&snapshotStore{fs: vfs.OS, dir: dir}).load()
	if err == nil && found {
		err = machine.Restore(snapshot.state)
	}
	for index := snapshot.index + 1; err == nil && index <= last.index; index++ {
		var entry raft.Log
		if err = store.GetLog(index, &entry); err == nil && entry.Type == raft.LogCommand {
			machine.Apply(index, entry.Data)
		}
	}
	if err != nil {
		return fmt.Errorf("metadata in %s: %w", dir, err)
	}
	return nil
}

// openStopped opens the metadata of a node that is stopped.
func openStopped(fsys vfs.FS, dir string) (MetadataStore, logPosition, error) {
	has, err := HasMetadata(fsys, dir)
	if err == nil && !has {
		err = errors.New("there are none of a cluster")
	}
	if err != nil {
		return nil, logPosition{}, fmt.Errorf("metadata in %s: %w", dir, err)
	}
	store, err := openMetadataStore(fsys, dir)
	if err != nil {
		return nil, logPosition{}, fmt.Errorf("metadata in %s: %w", dir, err)
	}
	m, _, err := (&snapshotStore{fs: fsys, dir: dir}).load()
	var last logPosition
	if err == nil {
		err = fitLog(store, m)
	}
	if err == nil {
		last, err = lastEntry(store)
	}
	if err != nil {
		store.Close()
		return nil, last, fmt.Errorf("metadata in %s: %w", dir, err)
	}
	if last.index < m.index {
		last = logPosition{m.index, m.term}
	}
	return store, last, nil
}
