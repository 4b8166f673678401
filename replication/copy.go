package replication

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/vfs"
)

// CopyConfig says how the files of a stopped node become those of a copy. The copy is a
// cluster of its own, beside the original or in its place.
type CopyConfig struct {
	FS  vfs.FS // nil: vfs.OS
	Dir string // the data directory, with the votes, metadata/ and topics/

	// Replica returns the directory of a partition's replica.
	Replica func(id GroupID, incarnation uint64) string

	// Command changes a command of the metadata, and State a snapshot of the metadata, to
	// what the copy needs. They may get something that they have changed before.
	Command func([]byte) ([]byte, error)
	State   func([]byte) ([]byte, error)
}

// MakeCopy changes the files. If it fails or is interrupted by a crash, call it again until
// it succeeds. The node must not run before.
//
// It raises all terms, for this reason. The copies of a cluster's nodes may be of different
// moments. One copy may have forgotten a vote, while another one knows its outcome. So the
// copies could elect a second leader in a term that already had one, and mix up the entries
// of the two. Therefore all terms are raised above any that the nodes can have reached
// meanwhile. Each leader among the copies is then the first one of its term.
//
// As after any loss of power, the newest log among a majority has everything that was
// committed before the first copy was made.
func MakeCopy(cfg CopyConfig) error {
	if cfg.FS == nil {
		cfg.FS = vfs.OS
	}
	if err := cfg.raiseVotes(); err != nil {
		return err
	}
	dir := filepath.Join(cfg.Dir, "metadata")
	if has, err := HasMetadata(cfg.FS, dir); err != nil || !has {
		return err
	}
	store, err := openMetadataStore(cfg.FS, dir)
	if err == nil {
		err = errors.Join(cfg.changeMetadata(store, &snapshotStore{fs: cfg.FS, dir: dir}), store.Close())
	}
	if err != nil {
		return fmt.Errorf("copy metadata in %s: %w", dir, err)
	}
	return nil
}

// raisedTerm returns a term above any that a group can have reached since a copy was made.
func raisedTerm(term uint64) (uint64, error) {
	if term > math.MaxInt32-2*termsOfLost { // it must leave room for elections
		return 0, fmt.Errorf("term %d cannot be raised any more: copies of copies were made too often", term)
	}
	return term + termsOfLost, nil
}

// raiseVotes raises the terms of all replicas. A replica that does not even have its
// group's first entry still counts as new.
func (cfg CopyConfig) raiseVotes() error {
	return raiseTerms(cfg.FS, cfg.Dir, func(k voteKey, vt vote) bool {
		if vt != (vote{term: firstTerm}) {
			return true
		}
		_, err := cfg.FS.Stat(filepath.Join(cfg.Replica(k.GroupID, k.Incarnation), "journal"))
		return !errors.Is(err, fs.ErrNotExist)
	})
}

// RaiseTerms is for replicas that go on without some committed entries. It raises their terms by
// more than elections do, which tells coordinators of the loss. dir is the data directory of a
// stopped node.
func RaiseTerms(fsys vfs.FS, dir string, picks func(id GroupID, incarnation uint64) bool) error {
	return raiseTerms(fsys, dir, func(k voteKey, _ vote) bool { return picks(k.GroupID, k.Incarnation) })
}

func raiseTerms(fsys vfs.FS, dir string, picks func(voteKey, vote) bool) error {
	v, err := OpenVotes(fsys, dir)
	if err != nil {
		return err
	}
	for k, vt := range v.mu.votes {
		if !picks(k, vt) {
			continue
		}
		if vt.term, err = raisedTerm(vt.term); err != nil {
			return errors.Join(fmt.Errorf("replica of %v: %w", k.GroupID, err), v.Close())
		}
		v.mu.votes[k] = vt
	}
	return errors.Join(v.rewrite(), v.Close())
}

// changeMetadata changes the snapshot and the log, and raises the term.
func (cfg CopyConfig) changeMetadata(store MetadataStore, snaps *snapshotStore) error {
	m, found, err := snaps.load()
	if err != nil {
		return err
	}
	if found {
		if m.state, err = cfg.State(m.state); err != nil {
			return err
		}
		if err := snaps.write(m); err != nil {
			return err
		}
	}
	if err := cfg.changeLog(store); err != nil {
		return err
	}
	term, err := store.GetUint64([]byte(keyCurrentTerm))
	if err != nil && err.Error() != errNotFound.Error() {
		return err
	}
	if term, err = raisedTerm(max(term, m.term)); err != nil {
		return err
	}
	return store.SetUint64([]byte(keyCurrentTerm), term)
}

func (cfg CopyConfig) changeLog(store MetadataStore) error {
	first, err := store.FirstIndex()
	if err != nil {
		return err
	}
	last, err := store.LastIndex()
	if err != nil || last == 0 {
		return err
	}
	var changed []*raft.Log
	for index := first; index <= last; index++ {
		l := new(raft.Log)
		if err := store.GetLog(index, l); err != nil {
			return err
		}
		if l.Type != raft.LogCommand {
			continue
		}
		command, err := cfg.Command(l.Data)
		if err != nil {
			return fmt.Errorf("entry %d: %w", index, err)
		}
		if string(command) != string(l.Data) {
			l.Data = command
			changed = append(changed, l)
		}
	}
	if len(changed) == 0 {
		return nil
	}
	return store.StoreLogs(changed)
}
