package node

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/replication"
)

// CopyConfig says to which cluster a copy of a node's data directory will belong.
type CopyConfig struct {
	DataDir string   // the copy, which must not be in use
	Seeds   []string // addresses for other nodes of all copies that run together, the same list for each copy
	Name    string   // tells clusters apart that are made from the same nodes with the same seeds; may be empty
	FS      vfs.FS   // nil: vfs.OS
}

// Copy is a data directory that belongs to a cluster of copies.
type Copy struct {
	NodeID    int32    `json:"node"`
	ClusterID string   `json:"cluster"`
	Of        string   `json:"copy_of"` // the cluster that was copied
	Seeds     []string `json:"seeds"`
	Others    []int32  `json:"others"` // nodes whose copies belong to it
	Before    bool     `json:"before"` // an earlier call had made it, and nothing was changed
}

// copyOrigin is what the cluster file says about a copy.
type copyOrigin struct {
	Of    string    `json:"of"` // the id of the cluster that was copied
	Seeds []string  `json:"seeds"`
	Name  string    `json:"name,omitempty"`
	State copyState `json:"state,omitempty"`
	New   bool      `json:"new,omitempty"` // it is a copy of a directory, and has not served yet
}

func (o *copyOrigin) state() copyState {
	if o == nil {
		return ""
	}
	return o.State
}

// joined returns the origin of a copy after it has found the others.
func (o *copyOrigin) joined() *copyOrigin {
	if o.state() == "" {
		return o
	}
	found := *o
	found.State = ""
	return &found
}

type copyState string

const (
	copyUnfinished copyState = "unfinished" // its files are being changed, so it must not run
	copyAlone      copyState = "alone"      // it has not found the other copies yet
)

// id returns the id of the cluster of copies. Each copy calculates it by itself, with the
// same result.
func (o copyOrigin) id() string {
	h := sha256.New()
	for _, text := range slices.Concat([]string{"restored cluster", o.Of, o.Name}, o.Seeds) {
		h.Write(binary.BigEndian.AppendUint32(nil, uint32(len(text))))
		h.Write([]byte(text))
	}
	return base64.RawURLEncoding.EncodeToString(h.Sum(nil)[:16])
}

// MakeCopy changes the copy of a node's data directory so that it belongs to a cluster of
// its own. The original node and its cluster may run meanwhile, because nothing in the copy
// leads to them any more. Call it for the copy of each node. The copies find each other at
// the seeds.
//
// The copy is first marked as unfinished, and a node does not start with such a copy. Each
// step can be repeated. So after a crash the same call finishes the work.
func MakeCopy(cfg CopyConfig) (c Copy, err error) {
	if cfg.FS == nil {
		cfg.FS = vfs.OS
	}
	seeds, err := sortedSeeds(cfg.Seeds)
	if err != nil {
		return c, err
	}
	d, err := readDataDir(cfg.FS, cfg.DataDir)
	if err != nil {
		return c, fmt.Errorf("data directory %s: %w", cfg.DataDir, err)
	}
	lock, _, err := openDataDir(cfg.FS, cfg.DataDir, d.NodeID)
	if lock != nil {
		defer func() { err = errors.Join(err, lock.Close()) }()
	}
	if err != nil {
		return c, err
	}
	known, err := readCluster(cfg.FS, cfg.DataDir)
	if err != nil {
		return c, err
	}
	if known.ClusterID == "" {
		return c, fmt.Errorf("data directory %s belongs to no cluster, because its node ran without --peer-listen: start the copy as it is", cfg.DataDir)
	}
	origin, before := known.copyAs(seeds, cfg.Name)
	c = Copy{NodeID: d.NodeID, ClusterID: origin.id(), Of: origin.Of, Seeds: seeds, Before: before}
	for _, id := range slices.Sorted(maps.Keys(known.Peers)) {
		if id != d.NodeID {
			c.Others = append(c.Others, id)
		}
	}
	if before {
		return c, nil
	}
	return c, origin.change(cfg.FS, cfg.DataDir, known)
}

// sortedSeeds checks addresses and sorts them.
func sortedSeeds(seeds []string) ([]string, error) {
	if len(seeds) == 0 {
		return nil, errors.New("no seeds: name the addresses at which the copies will find each other")
	}
	for _, seed := range seeds {
		host, port, err := net.SplitHostPort(seed)
		if number, bad := strconv.ParseUint(port, 10, 16); err != nil || bad != nil || host == "" || number == 0 {
			return nil, fmt.Errorf("seed %q is not HOST:PORT", seed)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(seeds))), nil
}

// copyAs returns the origin that a directory gets, and whether it has it already. As long
// as a copy has not found the others, it can still be moved to another cluster.
func (k knownCluster) copyAs(seeds []string, name string) (o copyOrigin, before bool) {
	o = copyOrigin{Of: k.ClusterID, Seeds: seeds, Name: name}
	if k.Copy == nil {
		return o, false
	}
	same := copyOrigin{Of: k.Copy.Of, Seeds: seeds, Name: name}
	if same.id() == k.ClusterID {
		return same, k.Copy.State != copyUnfinished
	}
	if k.Copy.State != "" {
		return same, false
	}
	return o, false
}

// change turns the directory into a copy.
func (o copyOrigin) change(fsys vfs.FS, dir string, known knownCluster) error {
	next := knownCluster{ClusterID: o.id(), Peers: map[int32]string{}, Copy: &o}
	for id := range known.Peers {
		next.Peers[id] = "" // the old addresses lead to the original
	}
	o.State = copyUnfinished
	if err := next.write(fsys, dir); err != nil {
		return err
	}
	err := replication.MakeCopy(replication.CopyConfig{
		FS: fsys, Dir: dir,
		Replica: func(id replication.GroupID, incarnation uint64) string {
			return filepath.Join(dir, "topics", fmt.Sprintf("%x", id.Topic[:]), replicaDirName(id.Partition, incarnation))
		},
		Command: func(b []byte) ([]byte, error) { return cluster.CopiedCommand(b, next.ClusterID) },
		State:   func(b []byte) ([]byte, error) { return cluster.CopiedSnapshot(b, next.ClusterID) },
	})
	if err != nil {
		return err
	}
	if err := fsys.Remove(filepath.Join(dir, startsFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	o.State, o.New = copyAlone, true
	return next.write(fsys, dir)
}
