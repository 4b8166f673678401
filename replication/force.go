package replication

import (
	"context"
	"fmt"
	"math"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/log"
)

// ForceConfig names the replica that becomes a group's only one.
type ForceConfig struct {
	ID         GroupID
	FromDir    string // of the surviving replica, which must not be open
	ToDir      string // of the replica that it becomes, in the same parent directory
	ToServerID string // Raft's id, with another incarnation than the survivor's
	Limits     log.Limits
}

// ForceReplica turns a replica of a group that lost its majority into a new replica, which
// is the whole group. The operator has decided that the others are gone for good. After a
// crash it may be called again. If ToDir exists, everything is done.
//
//  1. A term above all that the old replica had is stored for the new one. So no remaining
//     replica of the former group can win against it.
//  2. A configuration with the new replica alone is appended and synced. Raft uses the
//     newest configuration in its log, committed or not.
//  3. The directory is renamed. After a crash before this step the old replica is still
//     there, and gets one more configuration at the next call.
func (n *Node) ForceReplica(ctx context.Context, cfg ForceConfig) error {
	fsys := n.cfg.FS
	if there, err := exists(fsys, cfg.ToDir); err != nil {
		return err
	} else if there { // the process that renamed it may have been killed before that was durable
		return fsys.SyncDir(filepath.Dir(cfg.ToDir))
	}
	if _, err := fsys.Stat(cfg.FromDir); err != nil {
		return fmt.Errorf("%s: %w: %w", cfg.FromDir, ErrReplicaLost, err)
	}
	if err := n.appendForced(ctx, cfg); err != nil {
		return fmt.Errorf("force replica %s: %w", cfg.ToServerID, err)
	}
	if err := fsys.Rename(cfg.FromDir, cfg.ToDir); err != nil {
		return fmt.Errorf("force replica %s: %w", cfg.ToServerID, err)
	}
	return fsys.SyncDir(filepath.Dir(cfg.ToDir))
}

// termsOfLost is more than the number of elections that a group has between two
// incarnations. If a group begins anew with a replica that never had anything, nobody here
// knows the terms of the lost group. But other nodes and clients go by the highest term
// that they know.
const termsOfLost = 1 << 16

func (n *Node) appendForced(ctx context.Context, cfg ForceConfig) error {
	incarnation, err := incarnationOf(cfg.ToServerID)
	if err != nil {
		return err
	}
	l, err := log.Open(ctx, cfg.FromDir, log.Config{
		FS: n.cfg.FS, Syncer: n.syncer, Limits: cfg.Limits, Now: n.wallClock(), Logger: n.cfg.Logger,
	})
	if err != nil {
		return err
	}
	last, term := l.Last()
	term = max(term, n.Votes().highestTerm(cfg.ID)) + 1
	if term <= math.MaxInt32-2*termsOfLost {
		term += termsOfLost // so that coordinators know that records may be lost (machine.RestoredEpochs)
	}
	if last == 0 && incarnation <= math.MaxInt32/termsOfLost {
		term = max(term, incarnation*termsOfLost)
	}
	if err := n.Votes().set(voteKey{cfg.ID, incarnation}, vote{term: term}); err != nil {
		l.Abort()
		return err
	}
	id := raft.ServerID(cfg.ToServerID)
	conf := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: id, Address: raft.ServerAddress(id)}}}
	entry := log.Entry{Index: last + 1, Term: term, Kind: KindConfiguration, Data: raft.EncodeConfiguration(conf)}
	if err := l.AppendLeader([]log.Entry{entry}); err != nil {
		l.Abort()
		return err
	}
	return l.Close()
}

// highestTerm returns the highest term that any replica of a group on this node has known.
func (v *VoteFile) highestTerm(id GroupID) uint64 {
	v.mu.Lock()
	defer v.mu.Unlock()
	term := uint64(0)
	for k, vt := range v.mu.votes {
		if k.GroupID == id {
			term = max(term, vt.term)
		}
	}
	return term
}
