package node

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/replication"
)

// walFormat is the format of a data directory while a write-ahead log may have records that the
// segments lack: while the node runs, and after a crash. Releases that know no write-ahead log
// refuse it, and so cannot lose those records. A clean stop goes back to FormatVersion.
const walFormat = 2

// damagedWALFormat replaces walFormat when a write-ahead log is found damaged. Releases that know only
// walFormat would go on without the lost records, and say nothing.
const damagedWALFormat = 3

// replayWAL replays the write-ahead logs of a data directory, and notes in its format if one is damaged.
func (d *dataDir) replayWAL(ctx context.Context, fsys vfs.FS, path string) (partitions int, err error) {
	partitions, err = log.ReplayWAL(ctx, fsys, path, topicsDirName)
	if errors.As(err, new(*log.CorruptionError)) && d.Format != damagedWALFormat {
		d.Format = damagedWALFormat
		err = errors.Join(err, d.write(fsys, path))
	}
	return partitions, err
}

// ReplayWAL is [log.ReplayWAL] for tools that read the data directory of a node that crashed. The
// caller holds its lock. That lock does not cover what is behind a link: in a copy, the link leads
// to the files of the original, which may be running. So with a link nothing is changed.
func ReplayWAL(ctx context.Context, dataDir string) (partitions int, err error) {
	d, err := readDataDir(vfs.OS, dataDir)
	if err != nil || d.Format < walFormat {
		return 0, err
	}
	if link := firstLink(filepath.Join(dataDir, topicsDirName), 2); link != "" {
		return 0, fmt.Errorf("the write-ahead log is not replayed, because %s is a link and may lead to the files of a running broker (starting the node replays it)", link)
	}
	return d.replayWAL(ctx, vfs.OS, dataDir)
}

// AcceptWALLoss is [log.AcceptWALLoss] for the replica in dir, which is an absolute path. The caller
// holds the data directory's lock. New records will get the offsets of lost ones. So the replica's
// leader epoch jumps, which makes groups and queues go back to where the log was cut.
func AcceptWALLoss(ctx context.Context, fsys vfs.FS, dir string) (damaged bool, err error) {
	return log.AcceptWALLoss(ctx, fsys, dir, func() error {
		dataDir := filepath.Join(dir, "..", "..", "..")
		if _, err := readDataDir(fsys, dataDir); err != nil {
			return fmt.Errorf("name %s by its path in the data directory: %w", dir, err)
		}
		return replication.RaiseTerms(fsys, dataDir, func(id replication.GroupID, incarnation uint64) bool {
			return dir == filepath.Join(dataDir, topicsDirName, hex.EncodeToString(id.Topic[:]), replicaDirName(id.Partition, incarnation))
		})
	})
}

// firstLink returns a symbolic link at path or up to depth levels below it, or "".
func firstLink(path string, depth int) string {
	if _, err := os.Readlink(path); err == nil {
		return path
	}
	if depth == 0 {
		return ""
	}
	entries, _ := os.ReadDir(path) // the replay reports a directory that cannot be read
	for _, e := range entries {
		if link := firstLink(filepath.Join(path, e.Name()), depth-1); link != "" {
			return link
		}
	}
	return ""
}

// startSyncer replays what a crash has left in the write-ahead logs, and makes the scheduler that
// syncs all logs.
func (n *Node) startSyncer(ctx context.Context, walBytes int64) {
	if n.crashed = n.dir.Format >= walFormat; n.crashed {
		logs, err := n.dir.replayWAL(ctx, n.opts.FS, n.opts.DataDir)
		if errors.As(err, new(*log.CorruptionError)) {
			n.opts.Logger.Error("the write-ahead log is damaged, and the replicas that used it stay offline; see docs/operation/disks.md, \"A damaged write-ahead log\"", "error", err)
		} else if err != nil {
			n.opts.Logger.Warn("the write-ahead log is not fully replayed; each partition tries again when it is opened", "error", err)
		} else if logs > 0 {
			n.opts.Logger.Info("the write-ahead log is replayed", "partitions", logs)
		}
	}
	if walBytes > 0 {
		// This is also written after a crash, which may have come before the file was durable.
		n.dir.Format = max(n.dir.Format, walFormat)
		if err := n.dir.write(n.opts.FS, n.opts.DataDir); err != nil {
			n.opts.Logger.Warn("the node runs without a write-ahead log until its next start, so small writes are slower", "error", err)
			walBytes = 0
		}
	}
	_, isFixed := n.opts.Static["log.wal.bytes"]
	n.syncer = log.NewSyncScheduler(log.SyncConfig{FS: n.opts.FS, Dir: n.opts.DataDir, WALBytes: walBytes, WALGrows: !isFixed, Observe: n.stats.synced})
}

// stopSyncer empties the write-ahead logs, after all logs are closed. If that fails, nothing is
// lost: the next start replays them.
func (n *Node) stopSyncer() {
	err := n.syncer.Close()
	if n.dir.Format < walFormat {
		return
	}
	if err != nil || n.crashed {
		_, err = log.ReplayWAL(context.Background(), n.opts.FS, n.opts.DataDir, topicsDirName)
	}
	if err == nil && n.crashed {
		err = n.checkDisksPresent()
	}
	if err == nil {
		n.dir.Format = FormatVersion
		err = n.dir.write(n.opts.FS, n.opts.DataDir)
	}
	if err != nil {
		n.opts.Logger.Warn("a write-ahead log may still have records; earlier releases refuse the data directory until a clean stop without this warning", "error", err)
	}
}

// checkDisksPresent returns an error if the node may have a disk that is not mounted, with a
// write-ahead log that was not replayed.
func (n *Node) checkDisksPresent() (err error) {
	if n.opened.IsZero() {
		return errors.New("the node has not started since its crash")
	}
	for t := range n.replicas.all {
		for _, r := range t.replicas {
			if r == nil || !r.offline() {
				continue
			}
			if _, err := n.opts.FS.Stat(r.dir); err != nil {
				return fmt.Errorf("a replica is missing: %w", err)
			}
		}
	}
	return nil
}
