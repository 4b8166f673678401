package replication

import (
	"errors"
	"strconv"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/vfs"
)

// The functions of this file write what Raft needs into a data directory that is made from a backup. Each
// group begins with a snapshot, which is the same on all its nodes.

// RestoredReplica is a replica whose log a [log.Builder] has made.
type RestoredReplica struct {
	Dir         string
	Servers     []string // Raft's ids of all replicas
	Index, Term uint64   // as the Builder has returned them
	State       []byte   // the machine's, at Index
}

// Write writes the replica's snapshot.
func (r RestoredReplica) Write(fsys vfs.FS) error {
	return writeFirstSnapshot(fsys, r.Dir, logPosition{r.Index, r.Term}, votersOf(r.Servers), r.State)
}

// WriteRestoredVotes writes the vote file for replicas of the first incarnation. terms are those at the backup. They
// are raised, which tells clients and coordinators that later records of these terms are lost.
func WriteRestoredVotes(fsys vfs.FS, dir string, terms map[GroupID]uint64) error {
	v, err := OpenVotes(fsys, dir)
	if err != nil {
		return err
	}
	for id, term := range terms {
		raised, err := raisedTerm(term)
		if err != nil {
			return errors.Join(err, v.Close())
		}
		v.mu.votes[voteKey{id, 1}] = vote{term: raised}
	}
	return errors.Join(v.rewrite(), v.Close())
}

// WriteRestoredMetadata writes the snapshot of the metadata's group. state has applied the entries up to index.
func WriteRestoredMetadata(fsys vfs.FS, dir string, members []Member, index uint64, state []byte) error {
	var conf raft.Configuration
	for i, m := range members {
		id := strconv.Itoa(int(m.Node))
		server := raft.Server{Suffrage: raft.Nonvoter, ID: raft.ServerID(id), Address: memberAddress(id, m.Directory)}
		if i < votersFor(len(members)) {
			server.Suffrage = raft.Voter
		}
		conf.Servers = append(conf.Servers, server)
	}
	if err := fsys.MkdirAll(dir); err != nil {
		return err
	}
	return writeFirstSnapshot(fsys, dir, logPosition{index, firstTerm + 1}, conf, state)
}

func writeFirstSnapshot(fsys vfs.FS, dir string, last logPosition, conf raft.Configuration, state []byte) error {
	store := snapshotStore{fs: fsys, dir: dir}
	return store.write(manifest{index: last.index, term: last.term, configIndex: last.index, configuration: raft.EncodeConfiguration(conf), state: state})
}
