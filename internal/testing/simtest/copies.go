package simtest

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// copies has the replicas of a partition. All of them say that the records from start to
// end are on their disks, and know the same of transactions.
type copies struct {
	partition  string
	topic      cluster.TopicID
	number     int
	replicas   []cluster.Replica
	start, end int64
	decided    []decided // of each replica
}

// decided is what a replica knows of transactions.
type decided struct {
	stable  int64 // the last stable offset
	aborted []protocol.AbortedTransaction
}

// hides reports whether a batch is of an aborted transaction.
func (d *decided) hides(h *record.Header) bool {
	return h.IsTransactional() && slices.ContainsFunc(d.aborted, func(a protocol.AbortedTransaction) bool {
		return a.ProducerID == h.ProducerID && a.FirstOffset <= h.BaseOffset && h.BaseOffset < a.LastOffset
	})
}

// decidedOf reads the local part of a replica as a reader of committed records, and returns which aborted
// transactions it was told of.
func decidedOf(r *partition.Partition) (d decided, err error) {
	for from := r.LocalStartOffset(); ; {
		got := r.Read(partition.FetchRequest{
			Offset: from, MaxBytes: 1 << 20, AtLeastOne: true, CurrentLeaderEpoch: -1, LastFetchedEpoch: -1, Committed: true,
		})
		end := got.Records.EndOffset()
		got.Records.Release()
		d.stable = got.LastStableOffset
		if got.Err != nil || got.Records.Len() == 0 {
			slices.SortFunc(d.aborted, func(a, b protocol.AbortedTransaction) int { return cmp.Compare(a.LastOffset, b.LastOffset) })
			return d, got.Err
		}
		for _, a := range got.Aborted {
			if !slices.Contains(d.aborted, a) {
				d.aborted = append(d.aborted, a)
			}
		}
		from = end
	}
}

// checkCopies complains if a disk would not have what its replica says, or not the same as
// the others, if all nodes lost their power now. Clients would not notice: the longest log
// leads, and the others become like it.
func (w *workload) checkCopies(ctx context.Context) error {
	for {
		all, err := w.cluster.copies()
		if err == nil {
			w.compare(ctx, all)
			return nil
		}
		if !wait.For(ctx, healthPoll) {
			return fmt.Errorf("replicas do not come to hold the same: %w", err)
		}
	}
}

// copies returns the copies of all partitions, and an error if some replicas are not equal
// yet.
func (c *Cluster) copies() ([]copies, error) {
	var all []copies
	for t := range c.nodes[0].Local().Image().Topics() {
		for number, meta := range t.Partitions {
			p := copies{partition: fmt.Sprintf("%s-%d", t.Name, number), topic: t.ID, number: number, replicas: meta.Replicas, end: -1}
			if meta.Target != nil {
				return nil, fmt.Errorf("%s is to have the replicas %v", p.partition, meta.Target)
			}
			for _, r := range p.replicas {
				replica, err := c.Node(r.Node).Local().Replica(t.ID, int32(number))
				if err != nil {
					return nil, fmt.Errorf("%s on node %d: %w", p.partition, r.Node, err)
				}
				part := replica.(*partition.Partition)
				l := part.Log()
				if l == nil {
					return nil, fmt.Errorf("%s on node %d has no log yet", p.partition, r.Node)
				}
				_, synced := l.Durable()
				if end := replica.EndOffset(); end != synced || p.end >= 0 && end != p.end {
					return nil, fmt.Errorf("%s on node %d ends at %d and is synced up to %d, another ends at %d", p.partition, r.Node, end, synced, p.end)
				}
				p.start, p.end = max(p.start, part.LocalStartOffset()), synced
				d, err := decidedOf(part)
				if err != nil {
					return nil, fmt.Errorf("read %s on node %d: %w", p.partition, r.Node, err)
				}
				p.decided = append(p.decided, d)
				compacted := strings.HasPrefix(t.Name, "__") // it forgets transactions when it is compacted
				if first := p.decided[0]; d.stable != first.stable || !compacted && !slices.Equal(d.aborted, first.aborted) {
					return nil, fmt.Errorf("%s on node %d knows other transactions than on another: %+v and %+v", p.partition, r.Node, d, first)
				}
			}
			all = append(all, p)
		}
	}
	return all, nil
}

func (w *workload) compare(ctx context.Context, all []copies) {
	disks := map[int32]*crashfs.Mem{}
	for _, n := range w.cluster.nodes {
		disks[n.ID] = n.disk.afterPowerLoss()
	}
	for _, p := range all {
		var first map[string]newest
		for i, r := range p.replicas {
			found, err := p.read(ctx, disks[r.Node], r, &p.decided[i])
			switch {
			case err != nil:
				w.complain("%s on node %d would not survive a loss of power: %v", p.partition, r.Node, err)
			case first == nil:
				first = found
			case !maps.Equal(first, found):
				w.complain("%s on node %d holds other records than on another: %s", p.partition, r.Node, difference(first, found))
			}
		}
	}
}

// read reads a replica from a disk that nobody else uses.
func (p *copies) read(ctx context.Context, disk *crashfs.Mem, r cluster.Replica, known *decided) (map[string]newest, error) {
	l, err := log.Open(ctx, replicaDir(p.topic, p.number, r.Incarnation), log.Config{FS: disk})
	if err != nil {
		return nil, err
	}
	defer l.Abort()
	if end := l.EndOffset(); end < p.end {
		return nil, fmt.Errorf("it ends at %d, not at %d", end, p.end)
	}
	if err := l.Scrub(ctx, nil); err != nil {
		return nil, err
	}
	return newestOf(l, p.start, p.end, known)
}

// newest is the newest record of a key.
type newest struct {
	offset int64
	value  string
}

// newestOf returns the newest record of each key, which compaction keeps, and all records
// without a key. It leaves out markers and what was aborted, which compaction removes.
func newestOf(l *log.Log, from, to int64, known *decided) (map[string]newest, error) {
	found := map[string]newest{}
	for from < to {
		r, err := l.Read(from, to, 1<<20, true)
		if err != nil || r.Len() == 0 {
			return found, err
		}
		batches := make([]byte, r.Len())
		_, err = io.ReadFull(io.NewSectionReader(r, 0, int64(r.Len())), batches)
		r.Release()
		if err != nil {
			return nil, err
		}
		for len(batches) > 0 {
			h, err := record.ParseHeader(batches)
			if err != nil {
				return nil, err
			}
			batch := batches[:h.Bytes()]
			batches, from = batches[h.Bytes():], h.NextOffset()
			if h.IsControl() || known.hides(&h) {
				continue
			}
			for r, err := range record.Records(batch, record.Limits{}) {
				if err != nil {
					return nil, err
				}
				at := newest{h.RecordOffset(r), string(r.Value)}
				switch {
				case r.Key == nil:
					found[fmt.Sprint("offset ", at.offset)] = at
				case r.Value == nil:
					delete(found, string(r.Key))
				default:
					found[string(r.Key)] = at
				}
			}
		}
	}
	return found, nil
}

// difference returns one difference between two replicas, or an empty text.
func difference(a, b map[string]newest) string {
	for key, at := range a {
		if other, ok := b[key]; !ok || other != at {
			return fmt.Sprintf("%q: %v and %v", key, at, other)
		}
	}
	for key, at := range b {
		if _, ok := a[key]; !ok {
			return fmt.Sprintf("%q: nothing and %v", key, at)
		}
	}
	return "nothing"
}
