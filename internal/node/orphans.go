package node

import (
	"encoding/hex"
	"errors"
	"io/fs"
	"path/filepath"
	"syscall"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/errno"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/log"
)

// removeOrphans removes the files of replicas that moved elsewhere while this node was
// down, or whose removal was interrupted by a crash. The metadata must be current, because
// files that it does not know would be removed.
func (n *Node) removeOrphans() {
	root := n.topicsDir()
	image := n.machine.Image()
	for _, name := range n.listDir(root) {
		var id cluster.TopicID
		b, err := hex.DecodeString(name)
		if err != nil || len(b) != len(id) {
			continue
		}
		copy(id[:], b)
		if image.Deleted(id) != nil {
			continue // purge removes it, and reports that
		}
		t := image.TopicByID(id)
		dir := filepath.Join(root, name)
		if t == nil {
			if len(n.listDir(dir)) == 0 {
				_ = n.opts.FS.Remove(dir) // this fails if a disk is mounted there, and the directory stays
			} else {
				n.setAside(dir, name)
			}
			continue
		}
		wanted := map[string]bool{"name": true, "name.tmp": true, vfs.ReserveName: true}
		for number := range t.Partitions {
			if r, here := t.Partitions[number].On(n.opts.NodeID); here {
				wanted[replicaDirName(int32(number), r.Incarnation)] = true
			}
			if s := t.Partitions[number].Survivor; s.Node == n.opts.NodeID {
				wanted[replicaDirName(int32(number), s.Incarnation)] = true
			}
		}
		for _, sub := range n.listDir(dir) {
			if !wanted[sub] && !log.IsWALName(sub) {
				n.removeOrphan(filepath.Join(dir, sub))
			}
		}
	}
}

// setAside keeps the files of a topic that the metadata does not know. If the metadata was
// restored from an old copy, they may be the only ones. They stay on their disk, and people
// can look at them.
func (n *Node) setAside(dir, name string) {
	var to string
	var err error
	for _, parent := range []string{n.opts.DataDir, n.topicsDir()} {
		to = filepath.Join(parent, "strays", name)
		if err = n.opts.FS.MkdirAll(filepath.Dir(to)); err == nil {
			err = n.opts.FS.Rename(dir, to)
		}
		for _, made := range []string{parent, filepath.Dir(to), n.topicsDir()} {
			if err == nil {
				err = n.opts.FS.SyncDir(made)
			}
		}
		if !errno.Is(err, syscall.EXDEV) {
			break
		}
	}
	n.opts.Logger.Warn("files of a topic that the cluster does not know are set aside; remove them if they are not needed", "dir", to, "error", err)
}

func (n *Node) listDir(dir string) []string {
	names, err := n.opts.FS.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.opts.Logger.Warn("could not look for files of replicas that have moved", "dir", dir, "error", err)
	}
	return names
}

func (n *Node) removeOrphan(path string) {
	n.opts.Logger.Info("removing files of a replica that has moved", "path", path)
	if err := n.removeDir(path, 0); err != nil {
		n.opts.Logger.Warn("files of a replica that has moved could not be removed; it is tried again at the next start", "path", path, "error", err)
	}
}
