package node

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/replication"
)

// openersInParallel is how many replicas are opened at a time.
const openersInParallel = 128

// reopenBackoff are the pauses before replicas that could not be opened are tried again.
var reopenBackoff = wait.Backoff{First: time.Second, Max: time.Minute}

// runReconcile brings this node in line with the metadata, each time that the metadata
// changes.
func (n *Node) runReconcile(ctx context.Context) {
	pause := reopenBackoff.First
	for {
		var again <-chan time.Time
		if len(n.applied.unopened) > 0 {
			again = time.After(pause)
		} else {
			pause = reopenBackoff.First
		}
		select {
		case <-ctx.Done():
			return
		case <-n.changed:
		case <-again:
			pause = reopenBackoff.Next(pause)
		}
		n.reconcile(ctx)
	}
}

// reconciled is what the last reconcile has done.
type reconciled struct {
	image    *cluster.Image
	settings *configs.Settings
	unopened []cluster.TopicID // topics with replicas that could not be opened and may open later
}

func (t *localTopic) unopened() bool {
	return slices.ContainsFunc(t.replicas, (*localReplica).unopened)
}

// unopened reports that about one replica. A lost one does not count, because another
// incarnation will replace it.
func (r *localReplica) unopened() bool {
	return r != nil && r.group == nil && r.failed.Load() != nil && r.lost() == nil
}

// reconcile opens, changes and removes replicas until they agree with the metadata. It only
// looks at the topics that have changed. Only one goroutine may call it at a time.
func (n *Node) reconcile(ctx context.Context) {
	_ = n.raft.ReviveVotes() // whoever needs the vote file reports what is wrong with it
	image := n.machine.Image()
	settings := n.brokerSettings()
	since := n.applied.image
	changed := map[cluster.TopicID]bool{}
	for was, is := range image.TopicsChangedSince(since) {
		changed[cmp.Or(is, was).ID] = true
	}
	for _, id := range n.applied.unopened {
		changed[id] = true
	}
	if settings != n.applied.settings {
		for t := range image.Topics() {
			changed[t.ID] = true
		}
		n.raft.SetCatchupRates(max(0, settings.CatchUpSendBytesPerSecond), max(0, settings.CatchUpReceiveBytesPerSecond))
	}
	n.closeDeleted(image, changed)
	n.removeMoved(ctx, image, changed)
	n.applied = reconciled{image, settings, n.openMissing(ctx, image, settings, changed)}
	n.moving.Store(n.moving.Load().after(image, changed))
	select {
	case <-n.closed: // drop the older one
	default:
	}
	n.closed <- image
	n.setPeers()
}

// closeDeleted stops the replicas of deleted topics.
func (n *Node) closeDeleted(image *cluster.Image, changed map[cluster.TopicID]bool) {
	var gone []*localTopic
	for id := range changed {
		if t := n.replicas.get(id); t != nil && image.TopicByID(id) == nil {
			gone = append(gone, t)
			n.replicas.set(id, nil)
		}
	}
	if len(gone) == 0 {
		return
	}
	var jobs []func()
	for _, t := range gone {
		for number, r := range t.replicas {
			n.raft.ForgetLeader(replication.GroupID{Topic: t.topic.ID, Partition: int32(number)})
			if r != nil && r.group != nil {
				jobs = append(jobs, r.group.Discard)
			}
		}
	}
	wait.Parallel(jobs, openersInParallel)
	n.replicaChanged()
	n.removeLeft(image, gone)
}

// removeLeft removes what this node still has of deleted topics whose replicas had moved
// away. A deletion only waits for nodes that still have replicas.
func (n *Node) removeLeft(image *cluster.Image, gone []*localTopic) {
	wanted := func(p cluster.PartitionMeta) bool {
		return slices.ContainsFunc(p.Wanted(), func(r cluster.Replica) bool { return r.Node == n.opts.NodeID })
	}
	for _, t := range gone {
		d := image.Deleted(t.topic.ID)
		if d != nil && slices.Contains(d.Pending, n.opts.NodeID) {
			continue // purge removes it
		}
		if d == nil && slices.ContainsFunc(t.topic.Partitions, wanted) {
			continue // it was not deleted: the metadata was restored from an old copy
		}
		if _, err := n.opts.FS.Stat(n.topicDir(t.topic.ID)); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := n.removeTopic(t.topic.ID); err != nil {
			n.opts.Logger.Error("files of a deleted topic could not be removed", "topic", t.topic.Name, "error", err)
		}
	}
}

// removeMoved stops replicas that this node should no longer have, or should have as
// another incarnation, and removes their files.
func (n *Node) removeMoved(ctx context.Context, image *cluster.Image, changed map[cluster.TopicID]bool) {
	var gone []*localReplica
	for id := range changed {
		t, meta := n.replicas.get(id), image.TopicByID(id)
		if t == nil {
			continue
		}
		var kept *localTopic
		for number, r := range t.replicas {
			if r == nil || number < len(meta.Partitions) && r.isOf(&meta.Partitions[number], n.opts.NodeID) {
				continue
			}
			if kept == nil {
				kept = &localTopic{topic: t.topic, replicas: slices.Clone(t.replicas)}
			}
			kept.replicas[number] = nil
			gone = append(gone, r)
		}
		if kept != nil {
			n.replicas.set(id, kept)
		}
	}
	if len(gone) == 0 {
		return
	}
	n.replicaChanged()
	jobs := make([]func(), len(gone))
	for i, r := range gone {
		jobs[i] = func() {
			stays := survives(image, r, n.opts.NodeID)
			if r.group != nil && stays {
				_ = r.group.Close() // always nil
			} else if r.group != nil {
				r.group.Discard()
			}
			if stays {
				return
			}
			if err := n.removeReplica(r); err != nil && ctx.Err() == nil {
				n.opts.Logger.Error("files of a replica that has moved could not be removed", "dir", r.dir, "error", err)
			}
		}
	}
	wait.Parallel(jobs, openersInParallel)
}

// survives reports whether the files of a replica will be those of another incarnation.
func survives(image *cluster.Image, r *localReplica, node int32) bool {
	t := image.TopicByID(r.topic)
	return t != nil && int(r.number) < len(t.Partitions) &&
		t.Partitions[r.number].Survivor == cluster.Replica{Node: node, Incarnation: r.incarnation}
}

// removeReplica removes a replica's files, and then its votes. The same incarnation never
// comes back.
func (n *Node) removeReplica(r *localReplica) error {
	if err := n.removeDir(r.dir, 0); err != nil {
		return err
	}
	if err := n.opts.FS.SyncDir(filepath.Dir(r.dir)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return n.raft.Votes().Forget(replication.GroupID{Topic: r.topic, Partition: r.number}, r.incarnation)
}

// openMissing opens the missing replicas of some topics, and applies their configs. It returns the
// topics that have to be tried again.
func (n *Node) openMissing(ctx context.Context, image *cluster.Image, node *configs.Settings, changed map[cluster.TopicID]bool) (unopened []cluster.TopicID) {
	var next []*localTopic
	for id := range changed {
		if t := image.TopicByID(id); t != nil {
			next = append(next, &localTopic{topic: t, replicas: make([]*localReplica, len(t.Partitions))})
		}
	}
	slices.SortFunc(next, func(a, b *localTopic) int { return cmp.Compare(a.topic.Name, b.topic.Name) })
	layers := n.Configs()
	var jobs []func()
	for _, now := range next {
		have, s := n.replicas.get(now.topic.ID), n.settings(now.topic, layers, node)
		if have != nil {
			copy(now.replicas, have.replicas)
			for number, r := range now.replicas {
				if r.unopened() {
					now.replicas[number] = nil
				}
			}
			applySettings(have, s)
		}
		setReplicas(now)
		jobs = append(jobs, n.openJobs(ctx, now, s)...)
	}
	wait.Parallel(jobs, openersInParallel)
	for _, t := range next {
		n.replicas.set(t.topic.ID, t)
		if t.unopened() {
			unopened = append(unopened, t.topic.ID)
		}
		for _, r := range t.replicas {
			if r != nil {
				n.suspects.add(r)
			}
		}
	}
	n.replicaChanged()
	return unopened
}

// setReplicas tells the partitions of a topic how many replicas they have, and their groups
// which replicas they should have.
func setReplicas(t *localTopic) {
	for number, r := range t.replicas {
		if r != nil && r.group != nil {
			p := &t.topic.Partitions[number]
			r.part.SetReplicas(p.ReplicationFactor())
			r.group.SetReplicas(p.Servers())
			r.group.SetMinInSync(r.part.MinInSync())
		}
	}
}

func applySettings(t *localTopic, s topicSettings) {
	for _, r := range t.replicas {
		if r == nil {
			continue
		}
		r.part.SetConfig(s.partition)
		if r.group != nil {
			r.group.SetLimits(s.log)
			r.group.SetFlush(s.flush)
			r.tier.SetPolicy(s.tier)
		}
	}
}

// openJobs returns functions that open the replicas of t that belong here and are missing.
func (n *Node) openJobs(ctx context.Context, t *localTopic, s topicSettings) []func() {
	var jobs []func()
	for number, p := range t.topic.Partitions {
		meta, here := p.On(n.opts.NodeID)
		if !here || t.replicas[number] != nil {
			continue
		}
		jobs = append(jobs, func() {
			t.replicas[number] = n.openReplica(ctx, t.topic, int32(number), meta, s)
		})
	}
	return jobs
}

// makeTopicDir creates the topic's directory, durably. A file in it has the topic's name,
// for people and tools.
func (n *Node) makeTopicDir(t *cluster.Topic) error {
	dir := n.topicDir(t.ID)
	name := filepath.Join(dir, "name")
	making := &n.dirs[int(t.ID[0])%len(n.dirs)]
	making.Lock()
	defer making.Unlock()
	if _, err := n.opts.FS.Stat(name); err == nil || !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := n.opts.FS.MkdirAll(dir); err != nil {
		return err
	}
	for _, parent := range []string{n.topicsDir(), n.opts.DataDir} {
		if err := n.opts.FS.SyncDir(parent); err != nil {
			return err
		}
	}
	return vfs.WriteFileAtomic(n.opts.FS, dir, name, []byte(t.Name+"\n"))
}

// runPurge removes the files of deleted topics and reports that. It runs beside reconcile,
// because many files take long.
func (n *Node) runPurge(ctx context.Context) {
	for {
		select {
		case image := <-n.closed:
			n.purge(ctx, image)
		case <-ctx.Done():
			return
		}
	}
}

func (n *Node) purge(ctx context.Context, image *cluster.Image) {
	for d := range image.DeletedTopics() {
		now := n.machine.Image().Deleted(d.ID)
		if now == nil || !slices.Contains(now.Pending, n.opts.NodeID) || ctx.Err() != nil {
			continue
		}
		if err := n.purgeTopic(ctx, d); err != nil && ctx.Err() == nil {
			n.opts.Logger.Error("files of a deleted topic could not be removed; it will be tried again", "topic", d.Name, "error", err)
		}
	}
}

func (n *Node) purgeTopic(ctx context.Context, d *cluster.DeletedTopic) error {
	if err := n.removeTopic(d.ID); err != nil {
		return err
	}
	_, err := n.Propose(ctx, &cluster.TopicPurged{ID: d.ID, Node: n.opts.NodeID})
	return err
}

// removeTopic removes the files of a deleted topic, and the votes of its replicas.
func (n *Node) removeTopic(id cluster.TopicID) error {
	dir := n.topicDir(id)
	if err := n.removeDir(dir, 1); err != nil {
		return err
	}
	if err := n.opts.FS.SyncDir(filepath.Dir(dir)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return n.raft.Votes().ForgetTopic(id)
}

// How often the housekeeping does its tasks.
const (
	minRetentionCheck   = 10 * time.Millisecond
	producerExpiryCheck = time.Minute
	purgeRetry          = 30 * time.Second
)

// runHousekeeping applies retention, more often if a disk is full. It also forgets silent
// producers, and tries again to remove deleted topics.
func (n *Node) runHousekeeping(ctx context.Context) {
	retention := time.NewTimer(n.retentionInterval())
	expiry := time.NewTicker(producerExpiryCheck)
	retry := time.NewTicker(purgeRetry)
	defer retention.Stop()
	defer expiry.Stop()
	defer retry.Stop()
	n.tellFull()
	n.keepReserve()
	for {
		select {
		case <-ctx.Done():
			return
		case <-retention.C:
			n.retain()
			retention.Reset(n.retentionInterval())
		case <-expiry.C:
			n.eachReplica(func(r *localReplica) {
				if n.Clock().MayDelete() {
					r.part.ExpireProducers()
				}
			})
		case <-retry.C:
			n.notify()
			n.tellFull()
			n.keepReserve()
		}
	}
}

// tellFull logs which disks have no room for records, and applies retention if there are
// any.
func (n *Node) tellFull() {
	full := false
	for _, disk := range n.disks.All() {
		if err := disk.Short(); err != nil {
			full = true
			n.opts.Logger.Error("the disk is full, and takes no more records: enlarge the volume, or let workers finish the queues; see docs/operation/disks.md", "dir", disk.Dir(), "error", err)
		}
	}
	if full {
		n.retain()
	}
}

// Retainer says what retention and compaction have to keep of a partition.
type Retainer interface {
	// Refresh finds out anew what From has to return. It is called before each round, and may
	// take seconds.
	Refresh()
	// From returns the first record that must be kept, or math.MaxInt64 if there is none.
	From(topic [16]byte, partition int32) int64
	// Spared is told how many bytes of a partition retention would have deleted without From.
	Spared(topic [16]byte, partition int32, bytes int64)
}

// SetRetainer sets the Retainer that retention asks.
func (n *Node) SetRetainer(r Retainer) { n.retainer.Store(&r) }

func (n *Node) refreshRetainer() {
	if keep := n.retainer.Load(); keep != nil {
		(*keep).Refresh()
	}
}

// keepFrom returns the first record of a replica that must be kept, or math.MaxInt64.
func (n *Node) keepFrom(r *localReplica) int64 {
	image := n.machine.Image()
	t := image.TopicByID(r.topic)
	if t != nil && t.Internal {
		return math.MaxInt64
	}
	if image.Hold() == cluster.HoldAll {
		return 0
	}
	if t != nil && r.part.Config().Compact && image.IsMirror(t.Name) {
		return unfinishedAtSource(image, t, r.number)
	}
	if keep := n.retainer.Load(); keep != nil {
		return (*keep).From(r.topic, r.number)
	}
	if image.NumGroupsWithConfigs()+image.NumQueues() > 0 {
		return 0 // the server does not run yet, and a group may ask to keep records
	}
	return math.MaxInt64
}

func (n *Node) retain() {
	if n.Image().Hold() == cluster.HoldAll {
		return
	}
	n.refreshRetainer()
	n.eachReplica(func(r *localReplica) {
		from := n.keepFrom(r)
		postponed := !n.Clock().MayDelete()
		if postponed {
			from = min(from, n.certainlyBeyondRetention(r))
		}
		kept, err := r.part.RetainFrom(from)
		if err != nil {
			n.opts.Logger.Warn("retention failed; it will be tried again", "dir", r.dir, "error", err)
		}
		if all, _ := r.part.Cleanable(); all.Wanted && r.part.Serving() {
			allowed, _ := r.part.CleanableBelow(from)
			kept = max(kept, all.DirtyBytes-allowed.DirtyBytes)
		}
		if keep := n.retainer.Load(); keep != nil && !postponed {
			(*keep).Spared(r.topic, r.number, kept)
		}
	})
}

func (n *Node) retentionInterval() time.Duration {
	return max(minRetentionCheck, units.Millis(n.brokerSettings().RetentionCheckIntervalMillis))
}

// eachReplica calls f for the replicas that are open.
func (n *Node) eachReplica(f func(*localReplica)) {
	for t := range n.replicas.all {
		for _, r := range t.replicas {
			if r != nil && r.group != nil {
				f(r)
			}
		}
	}
}
