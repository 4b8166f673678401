package jobs

import (
	"context"
	"slices"
	"strconv"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// A full queue with drop-oldest accepts any new job by dropping a waiting one. So a redrive checks the free
// capacity first.

// capacity is a number of jobs, and the total size of their values.
type capacity struct{ jobs, bytes int64 }

// take subtracts one job from the capacity, and reports whether the job fits.
func (l *capacity) take(valueBytes int) bool {
	if l.jobs < 1 || l.bytes < int64(valueBytes) {
		return false
	}
	l.jobs--
	l.bytes -= int64(valueBytes)
	return true
}

// droppingLimit returns the limit of a drop-oldest queue, or nil. A negative field means unlimited.
func droppingLimit(f *Facts) *capacity {
	number := func(config string) int64 {
		n, err := strconv.ParseInt(f.Config(config), 10, 64)
		if err != nil {
			return -1
		}
		return n
	}
	limit := capacity{number(setting.MaxJobs), number(setting.MaxBytes)}
	if f.Config(setting.Overflow) != "drop-oldest" || limit.jobs < 0 && limit.bytes < 0 {
		return nil
	}
	return &limit
}

// freeCapacity returns the remaining capacity of each partition of a queue.
func freeCapacity(ctx context.Context, c Cluster, q Queue, limit *capacity) (*Log, []capacity, error) {
	f, err := factsWithTopic(ctx, c, q, Want{Details: queuewire.Details{Counts: true}, Log: true})
	if err != nil {
		return nil, nil, err
	}
	capacities := make([]capacity, len(f.Log.Partitions))
	part := func(whole int64, partition int) int64 {
		if whole < 0 {
			return unbounded
		}
		return setting.PartOfLimit(whole, int64(partition), int64(len(capacities)))
	}
	for i := range capacities {
		capacities[i] = capacity{part(limit.jobs, i), part(limit.bytes, i)}
	}
	for i := range f.Partitions {
		p := &f.Partitions[i]
		v, err := ViewOf(p)
		switch {
		case err != nil:
			return nil, nil, err
		case p.Failure != nil:
			return nil, nil, partitionError(p)
		case v != nil && f.Log.Has(p.Partition):
			capacities[p.Partition].jobs -= v.Ready + v.Delayed + v.Blocked
			capacities[p.Partition].bytes -= v.WaitingBytes
		}
	}
	return f.Log, capacities, nil
}

// Fitting returns how many new jobs a queue can accept without dropping a waiting job, however they are partitioned.
// sizes holds the size of each job's value.
func Fitting(ctx context.Context, c Cluster, q Queue, sizes []int) (int, error) {
	f, err := rulesOf(ctx, c, q)
	if err != nil {
		return 0, err
	}
	limit := droppingLimit(f)
	if limit == nil {
		return len(sizes), nil
	}
	_, capacities, err := freeCapacity(ctx, c, q, limit)
	if err != nil {
		return 0, err
	}
	least := capacity{unbounded, unbounded}
	for _, room := range capacities {
		least = capacity{min(least.jobs, room.jobs), min(least.bytes, room.bytes)}
	}
	for i, size := range sizes {
		if !least.take(size) {
			return i, nil
		}
	}
	return len(sizes), nil
}

// capacitySplit divides dead letters into those that fit into their queue now, and the rest.
type capacitySplit struct {
	fit, rest []Letter
	// stop is true if no later dead letter may overtake rest, because the queue is ordered or completely full.
	stop bool
}

// splitByCapacity finds the dead letters that fit into the queue. The leaders check again, because other producers may use
// the capacity meanwhile.
func (d *redriveRun) splitByCapacity(ctx context.Context, letters []Letter) (f capacitySplit, _ error) {
	if d.limit == nil {
		return capacitySplit{fit: letters}, nil
	}
	log, capacities, err := freeCapacity(ctx, d.c, d.queue, d.limit)
	if err != nil {
		return f, err
	}
	// closed holds the partitions in which a dead letter did not fit.
	closed := map[int32]bool{}
	for _, l := range letters {
		p := l.partitionIn(log)
		switch {
		case closed[p] && d.ordered:
			f.rest = append(f.rest, l)
		case capacities[p].take(len(l.content().Value)), !closed[p] && d.waitsAlready(ctx, log, &l):
			f.fit = append(f.fit, l)
		default:
			f.rest = append(f.rest, l)
			closed[p] = true
		}
	}
	f.stop = d.ordered || !slices.ContainsFunc(capacities, func(room capacity) bool { return room.jobs > 0 && room.bytes > 0 })
	return f, nil
}

// waitsAlready reports whether an interrupted redrive has already requeued the job without removing its dead
// letter. Such a job needs no further capacity.
func (d *redriveRun) waitsAlready(ctx context.Context, log *Log, l *Letter) bool {
	if l.corrected != nil || !l.belongsTo(log) {
		return false
	}
	runs, _ := d.c.Runs(ctx, d.queue, queuewire.RunsOf{Partition: l.job.Partition, From: l.job.Offset, Most: 1}) // an error counts as not waiting
	return len(runs) > 0 && runs[0].First <= l.job.Offset && runs[0].State != queuewire.Dead
}
