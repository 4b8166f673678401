package simtest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/replication"
)

// In a run with Simulation.Tiered, records leave the disks after about a second. Consumers that go back, redrives,
// rewinds and the final reading then need the store.

// TieredFigures show how much runs have depended on their store.
type TieredFigures struct {
	Runs       int64
	OnlyStored int64 // records that no replica had on its disk in the end
	Downloaded int64 // records
	Disturbed  int64 // requests that were picked for a fault
	LandedLate int64 // writes and deletions that took effect after they had failed
}

func (f *TieredFigures) add(more TieredFigures) {
	f.Runs += more.Runs
	f.OnlyStored += more.OnlyStored
	f.Downloaded += more.Downloaded
	f.Disturbed += more.Disturbed
	f.LandedLate += more.LandedLate
}

func (f TieredFigures) String() string {
	return fmt.Sprintf("%d tiered runs: %d records only in the store, %d downloaded; %d requests with a fault, %d took effect after their error",
		f.Runs, f.OnlyStored, f.Downloaded, f.Disturbed, f.LandedLate)
}

// tier turns tiering on, with further configs.
func (t *Topic) tier(more map[string]string) {
	all := map[string]string{"remote.storage.enable": "true"}
	maps.Copy(all, t.Configs)
	maps.Copy(all, more)
	t.Configs = all
}

// tierTopics lets some topics keep a time on the disks, and some a size. These still have local records to compare in the end.
func tierTopics(all []*Topic, seed uint64) {
	rng := randOf(seed, "tiering")
	for i, t := range all {
		configs := map[string]string{"segment.ms": "2000", "file.delete.delay.ms": "1000"}
		if t.Name == "rolling" {
			configs["segment.ms"] = "200" // so many uploads that the manifest needs a second level
		}
		if i == 0 || rng.IntN(2) == 0 {
			configs["local.retention.ms"] = "500"
		} else {
			configs["local.retention.bytes"] = "2048"
		}
		t.tier(configs)
	}
}

// tierQueues tiers the operator's queues, and adds one that keeps all its records for rewinds.
func (o *operator) tierQueues() {
	archive := Topic{Name: "archive", Partitions: 1, Configs: map[string]string{"segment.ms": "1000"}}
	o.queues = append(o.queues, &operatedQueue{Topic: archive, ordered: o.rng.IntN(2) == 0, redrivable: true, rewindable: true})
	for _, q := range o.queues {
		if q.Configs["cleanup.policy"] == "" {
			// Copies of the disks need the original's objects, so those must stay while the copies are taken.
			q.tier(map[string]string{"local.retention.ms": "500", "file.delete.delay.ms": "15000"})
		}
	}
}

const rewindFault = "rewind"

// rewind has a queue deliver all its jobs again.
func (o *operator) rewind() error {
	o.backedUp = nil // after its restore, jobs that were delivered again would count as unfinished
	q := o.pick(func(q *operatedQueue) bool { return q.rewindable })
	o.workers[q].stop()
	defer o.startWorkers(q)
	e := history.Event{Kind: history.Rewound, Start: o.w.history.Now()}
	err := o.command(func(ctx context.Context, c *admin.Client) error {
		_, err := admin.Rewind{Queue: q.queue(), To: admin.Position{Kind: queuewire.AtBeginning}}.Run(ctx, c)
		return err
	})
	// Even after a success, an earlier attempt of the same request may still arrive.
	e.Outcome = history.Unknown
	o.note(q, e)
	if err == nil {
		o.note(q, history.Event{Kind: history.Rewound, Start: e.Start, Outcome: history.OK, Open: true})
	}
	return nil
}

// uploadedWithin is how long a healthy cluster may need to catch up with its uploads.
const uploadedWithin = time.Minute

// awaitUploads checks that tiering goes on after the faults, and that it has freed the disks of some records.
func (w *workload) awaitUploads() (err error) {
	if w.cluster.cfg.Store == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), uploadedWithin)
	defer cancel()
	for wait.For(ctx, time.Second) {
		if w.onlyStored, err = w.cluster.onlyStored(); err == nil {
			return nil
		}
	}
	return fmt.Errorf("tiering does not catch up: %w", err)
}

// onlyStored counts the records that no disk has. It fails if there are none, or while uploads are due.
func (c *Cluster) onlyStored() (records int64, _ error) {
	for t := range c.nodes[0].Local().Image().Topics() {
		if !host.IsTiered(t) {
			continue
		}
		for number, p := range t.Partitions {
			least := int64(math.MaxInt64)
			for _, r := range p.Replicas {
				dropped, err := c.Node(r.Node).dropped(t.ID, int32(number))
				if err != nil {
					return 0, fmt.Errorf("%s-%d on node %d: %w", t.Name, number, r.Node, err)
				}
				least = min(least, dropped)
			}
			records += least
		}
	}
	if records == 0 {
		return 0, errors.New("all records are still on a disk")
	}
	return records, nil
}

// dropped returns how many records of a partition's log the node has no files for.
func (n *Node) dropped(topic cluster.TopicID, number int32) (int64, error) {
	r, err := n.Local().Replica(topic, number)
	if err != nil {
		return 0, err
	}
	l, status := r.(*partition.Partition).Log(), n.Local().TierStatusOf(replication.GroupID{Topic: topic, Partition: number})
	if l == nil || status == nil || status.BacklogBytes > 0 {
		return 0, fmt.Errorf("its status is %+v", status)
	}
	return max(0, l.StartOffset()-r.LogStartOffset()), nil
}
