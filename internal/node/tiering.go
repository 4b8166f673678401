package node

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/tierwire"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/tier"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/replication"
)

// downloadsDir is the cache of tiered storage in the data directory.
const downloadsDir = "downloads"

// tieredKey begins the key of a definition that names a topic with objects in the store. It has no owner, so it outlives
// the topic until the objects are deleted.
const tieredKey = "tiered/"

// findStore opens the store that the settings name, unless the options have one.
func (n *Node) findStore(url string) (err error) {
	if n.opts.Store != nil || url == "" {
		return nil
	}
	if n.opts.Store, err = objectstore.Open(url); err != nil {
		return fmt.Errorf("remote.storage.url: %w", err)
	}
	return nil
}

// openTiering needs the cluster's id.
func (n *Node) openTiering(settings configs.TieringSettings) {
	n.tiering = tier.Open(tier.Config{
		TieringSettings: settings, Store: n.opts.Store, ClusterID: n.ClusterID(), NodeID: n.opts.NodeID, Nodes: n.registeredIDs, Token: n.storeToken,
		Use: func() tier.Use { return StoreUseOf(n.Image(), n.ClusterID()) }, NoteMark: n.noteStoreMark,
		EachReplica: func(visit func(*tier.Replica)) { n.eachReplica(func(r *localReplica) { visit(r.tier) }) },
		FS:          n.files, CacheDir: filepath.Join(n.opts.DataDir, downloadsDir), Spare: n.disks.Spare, Clock: n.Clock(), Logger: n.opts.Logger,
	})
	if n.opts.Registerer != nil {
		n.opts.Registerer.MustRegister(tieringCollector{n})
	}
	interval := units.Millis(settings.IntervalMillis)
	n.done.Go(func() {
		for wait.For(n.running, interval) {
			n.tiering.TrimCache()
			n.eachReplica(func(r *localReplica) { r.tier.Tend() })
		}
	})
	n.done.Go(func() {
		emptied := map[string]time.Time{}
		for wait.For(n.running, interval) {
			n.tiering.WatchMark()
			n.tiering.ReportDeletions(n.deleteTieredTopics(n.running, emptied))
		}
	})
}

func (n *Node) registeredIDs() (ids []int32) {
	for _, other := range n.Image().Nodes() {
		ids = append(ids, other.ID)
	}
	return ids
}

// The definitions with the fields of tier.Use. The cluster's id follows.
const (
	storeTokenKey = "tiered-owner/"
	storeMarkKey  = "tiered-mark/"
)

// StoreUseOf returns what the metadata knows about the tiered store.
func StoreUseOf(image *cluster.Image, clusterID string) tier.Use {
	token, _ := image.Definition(storeTokenKey + clusterID)
	mark, _ := image.Definition(storeMarkKey + clusterID)
	return tier.Use{Token: token.Value, Mark: mark.Value}
}

func (n *Node) noteStoreMark(ctx context.Context, mark string) error {
	_, err := n.Propose(ctx, &cluster.Define{ID: rand.Uint64() | 1, Changes: []cluster.DefinitionChange{{Key: storeMarkKey + n.ClusterID(), Value: mark}}})
	return err
}

// storeToken is tier.Config.Token. A restored cluster has another id, and so draws its own.
func (n *Node) storeToken(ctx context.Context) (string, error) {
	key := storeTokenKey + n.ClusterID()
	for {
		if d, drawn := n.Image().Definition(key); drawn {
			return d.Value, nil
		}
		draw := cluster.DefinitionChange{Key: key, Value: fmt.Sprintf("%016x", rand.Uint64()), Checked: true}
		_, err := n.Propose(ctx, &cluster.Define{ID: rand.Uint64() | 1, Changes: []cluster.DefinitionChange{draw}})
		if err == nil || errors.Is(err, kerr.InvalidUpdateVersion) { // another replica was first
			err = n.CatchUp(ctx)
		}
		if err != nil {
			return "", err
		}
	}
}

// deleteTieredTopics has the metadata's leader remove the objects of deleted topics. It does so twice, because an upload may
// arrive late. emptied has the first times.
func (n *Node) deleteTieredTopics(ctx context.Context, emptied map[string]time.Time) error {
	image := n.Image()
	if n.Controller() != n.opts.NodeID {
		clear(emptied)
		return nil
	}
	for key, d := range image.Definitions(tieredKey) {
		id, _ := hex.DecodeString(key[len(tieredKey):]) // Announce has written it
		first, again := emptied[key]
		if len(id) != len(cluster.TopicID{}) || image.TopicByID(cluster.TopicID(id)) != nil || again && time.Since(first) < tier.LateWrite {
			continue
		}
		err := n.tiering.DeleteTopic(ctx, [16]byte(id))
		if err == nil && again {
			delete(emptied, key)
			_, _ = n.Propose(ctx, &cluster.Define{ID: rand.Uint64() | 1, Changes: []cluster.DefinitionChange{{Key: key, Remove: true}}}) // or all is repeated
		} else if err == nil {
			emptied[key] = time.Now()
		}
		if err != nil && ctx.Err() == nil {
			return fmt.Errorf("remove the objects of the deleted topic %s: %w", d.Value, err)
		}
	}
	return nil
}

// tierOwner implements tier.Owner.
type tierOwner struct {
	n *Node
	r *localReplica
}

func (o tierOwner) Announce(ctx context.Context) error {
	image, key := o.n.Image(), tieredKey+hex.EncodeToString(o.r.topic[:])
	t := image.TopicByID(o.r.topic)
	if t == nil {
		return errSealed
	}
	if _, known := image.Definition(key); known {
		return nil
	}
	_, err := o.n.Propose(ctx, &cluster.Define{ID: rand.Uint64() | 1, Changes: []cluster.DefinitionChange{{Key: key, Value: t.Name}}})
	return err
}

func (o tierOwner) Unfinished() int64 {
	if keep := o.n.retainer.Load(); keep != nil {
		if queues, ok := (*keep).(interface{ Unfinished([16]byte, int32) int64 }); ok {
			return queues.Unfinished(o.r.topic, o.r.number)
		}
	}
	return o.n.keepFrom(o.r)
}

func (o tierOwner) Doubt() { o.n.Doubt(o.r.topic, o.r.number) }

// Tiering is the methods of a Node for tiered storage.
type Tiering interface {
	// Tier returns what the node's replicas share. It is nil for another program's node.
	Tier() *tier.Service
	// TierStatusOf returns nil if this node has no tiered replica of the partition.
	TierStatusOf(id replication.GroupID) *tierwire.Status
	// TierStatus returns the sum of all, or nil if the node has neither a store nor a tiered replica.
	TierStatus() *tierwire.Status
}

// Tier implements Tiering.
func (n *Node) Tier() *tier.Service { return n.tiering }

// TierStatusOf implements Tiering.
func (n *Node) TierStatusOf(id replication.GroupID) *tierwire.Status {
	if r := n.replica(id); r != nil {
		return r.tier.Status()
	}
	return nil
}

// TierStatus implements Tiering.
func (n *Node) TierStatus() *tierwire.Status {
	sum, used := &tierwire.Status{}, n.opts.Store != nil
	if err := n.tiering.Problem(); err != nil {
		sum.Problem = err.Error()
	}
	n.eachReplica(func(r *localReplica) {
		s := r.tier.Status()
		if s == nil {
			return
		}
		if t := n.Image().TopicByID(r.topic); t != nil && s.Problem != "" {
			s.Problem = fmt.Sprintf("%s-%d: %s", t.Name, r.number, s.Problem)
		}
		sum.Add(s)
		used = true
	})
	if !used {
		return nil
	}
	return sum
}
