package node

import (
	"cmp"
	"errors"
	"io/fs"
	"path/filepath"
	"syscall"

	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/replication"
)

// Topics can be on other disks. The directory of all topics, of one topic or of one
// partition may be a link to another disk, or have one mounted there. Records are synced,
// and free space is measured, on the disk where they are.

const topicsDirName = "topics"

func (n *Node) topicsDir() string { return filepath.Join(n.opts.DataDir, topicsDirName) }

// newReplicas returns the room on the disk for new replicas, or nil if it is not known.
func (n *Node) newReplicas() (*log.DiskReserve, error) { return n.disks.On(n.topicsDir()) }

// LogDirs returns the data directory, with the disk for new replicas, and the other disks
// that have replicas.
func (n *Node) LogDirs() []LogDir {
	home := LogDir{Path: n.opts.DataDir, TotalBytes: -1, UsableBytes: -1}
	if n.disks == nil {
		return []LogDir{home}
	}
	main, err := n.newReplicas()
	if err != nil {
		home.Err = err
		return []LogDir{home}
	}
	home.measure(main)
	home.Err = cmp.Or(home.Err, n.checkDataDir())
	dirs, at := []LogDir{home}, map[*log.DiskReserve]bool{main: true}
	n.eachReplica(func(r *localReplica) {
		if disk := r.group.Reserve(); disk != nil && !at[disk] {
			at[disk] = true
			other := LogDir{Path: disk.Dir(), Closed: true}
			other.measure(disk)
			dirs = append(dirs, other)
		}
	})
	if len(dirs) == 1 {
		return dirs
	}
	for i := range dirs {
		path := dirs[i].Path
		dirs[i].Holds = func(topic [16]byte, partition int32) bool {
			r := n.replica(replication.GroupID{Topic: topic, Partition: partition})
			if r == nil || r.group == nil || r.group.Reserve() == nil || r.group.Reserve() == main {
				return path == home.Path
			}
			return path == r.group.Reserve().Dir()
		}
	}
	return dirs
}

func (d *LogDir) measure(disk *log.DiskReserve) { d.TotalBytes, d.UsableBytes, d.Err = disk.Space() }

// removeDir removes a directory of replicas. Down to depth levels below it there may be
// links to other disks, and the directories behind them are removed too. A directory on
// which a disk is mounted stays, empty.
func (n *Node) removeDir(dir string, depth int) error {
	names, err := n.opts.FS.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return n.opts.FS.RemoveAll(dir) // there is nothing, or a link that leads nowhere
	}
	if err != nil {
		return err
	}
	for _, name := range names {
		path := filepath.Join(dir, name)
		if info, err := n.opts.FS.Stat(path); depth > 0 && err == nil && info.IsDir() {
			err = n.removeDir(path, depth-1)
			if err != nil {
				return err
			}
		} else if err := n.opts.FS.RemoveAll(path); err != nil {
			return err
		}
	}
	if err := n.opts.FS.RemoveAll(dir); !errors.Is(err, syscall.EBUSY) {
		return err
	}
	return nil
}
