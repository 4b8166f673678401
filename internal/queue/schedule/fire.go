package schedule

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue/schedule/ticks"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
	"github.com/fanfold/fanfold/replication"
)

const (
	// grace is how late a tick may be before it counts as missed. So a failover or a restart misses none.
	grace = time.Minute
	// fireWithin is how long one attempt may take.
	fireWithin = 10 * time.Second
)

// replica is a node.Replica that keeps ticks, as *partition.Partition does.
type replica interface {
	node.Replica
	LastTick(producer int64) (tick, offset int64)
	TickProducers() []int64
	ForgetTicks(producer int64)
}

func (s *Stored) partitionID() replication.GroupID {
	return replication.GroupID{Topic: s.TopicID, Partition: s.Partition}
}

// replicaOf returns this node's replica of a partition, or nil.
func (s *Scheduler) replicaOf(id replication.GroupID) replica {
	found, err := s.cfg.Host.ReplicaByID(id.Topic, id.Partition)
	if r, ok := found.(replica); ok && err == nil {
		return r
	}
	return nil
}

// leading returns the replica and its epoch if this node leads a partition.
func (s *Scheduler) leading(id replication.GroupID) (replica, int32) {
	if r := s.replicaOf(id); r != nil && r.Serving() {
		return r, r.LeaderEpoch()
	}
	return nil, notLeading
}

// firing is one attempt of a partition's leader to publish the jobs of a schedule.
type firing struct {
	*Scheduler
	def     *Stored
	skips   skips
	replica replica
	epoch   int32
	turn    *turn // nil: it is no firing by the clock
}

func (s *Scheduler) begin(image *cluster.Image, name string) (*firing, error) {
	def, err := Find(image, name)
	if err != nil {
		return nil, err
	}
	r, epoch := s.leading(def.partitionID())
	if r == nil {
		return nil, host.ErrOutdated
	}
	return &firing{Scheduler: s, def: def, skips: def.skipsIn(image), replica: r, epoch: epoch}, nil
}

// fire publishes or skips the ticks of a schedule that are due. It returns the next one, or zero if none will come.
func (s *Scheduler) fire(ctx context.Context, name string, t *turn) (next time.Time, _ error) {
	ctx, cancel := context.WithTimeout(ctx, fireWithin)
	defer cancel()
	image, err := s.cfg.Queues.CurrentImage(ctx) // it may have been paused or deleted at another node
	if err != nil {
		return next, fmt.Errorf("read the current metadata: %w", err)
	}
	f, err := s.begin(image, name)
	if err != nil || f.def.Paused || heldBy(image, f.def.Topic) != "" {
		return next, err
	}
	series, err := f.def.series()
	if err != nil {
		return next, err
	}
	now, err := s.agreedNow()
	if err != nil {
		return next, err
	}
	last, _ := f.replica.LastTick(f.def.Producer)
	done := f.def.continuesAfter(image, f.skips, last, now)
	next = series.Next(done)
	if next.IsZero() || next.After(now) {
		return next, checkNotAhead(done, now)
	}
	if err := s.mayGoOn(name, t); err != nil { // before any tick is skipped, which is a write too
		return next, err
	}
	f.turn = t
	return series.Next(now), f.catchUp(ctx, series, done, now)
}

// catchUp deals with the ticks after done, of which at least one is due.
func (f *firing) catchUp(ctx context.Context, series ticks.Series, done, now time.Time) error {
	late := now.Add(-grace - time.Duration(f.advanced.Load()))
	from, most := done, 1
	switch {
	case series.Next(done).After(late):
		most = maxMissed
	case f.def.Missed == queuewire.MissedAll:
		most = f.def.MaxMissed
	case f.def.Missed == queuewire.MissedNone:
		from = late
	}
	due, missedUntil := ticks.Last(series, from, now, most), now
	if len(due) > 0 {
		missedUntil = due[0].Add(-time.Millisecond)
	}
	if missed := ticks.Count(series, done, missedUntil); missed > 0 {
		if err := f.skip(ctx, missedUntil, missed, 0); err != nil {
			return err
		}
		f.cfg.Host.Log.Warn("a schedule has missed ticks, which get no job", "schedule", f.def.Name, "ticks", missed, "rule", f.def.Missed)
	}
	for i, tick := range due {
		switch h, err := f.holder(ctx); {
		case err != nil:
			return err
		case h != nil:
			f.logWaiting(h)
			return f.skip(ctx, due[len(due)-1], 0, int64(len(due)-i))
		}
		if err := f.publish(ctx, f.def.Producer, tick); err != nil {
			return err
		}
		f.metrics.published.Inc()
		f.metrics.lateness.Observe(f.Now().Sub(tick).Seconds())
	}
	return nil
}

// skip stores that the ticks up to a time get no job.
func (f *firing) skip(ctx context.Context, until time.Time, missed, overlaps int64) error {
	// A leader that was frozen has not seen the jobs of its successor, and would take their ticks for missed.
	if !f.cfg.Host.ConfirmLeading([]replication.GroupID{f.def.partitionID()})[0] || f.replica.LeaderEpoch() != f.epoch {
		return host.ErrOutdated
	}
	k := &f.skips
	k.UntilMillis, k.Missed, k.Overlaps = until.UnixMilli(), k.Missed+missed, k.Overlaps+overlaps
	cmd := &cluster.Define{ID: rand.Uint64() | 1, Changes: []cluster.DefinitionChange{
		change(skipsPrefix+f.def.Name, k, k.version, cluster.DefinitionOwner(Prefix+f.def.Name)),
	}}
	if _, err := f.cfg.Node.Propose(ctx, cmd); err != nil {
		return fmt.Errorf("store skipped ticks: %w", err)
	}
	k.version = cmd.ID
	f.metrics.missed.Add(float64(missed))
	f.metrics.overlaps.Add(float64(overlaps))
	return nil
}

var errNotCommitted = errors.New("its job is not committed yet: most replicas of the partition are not responding")

// publish appends the job of a tick, and waits until it is committed.
func (f *firing) publish(ctx context.Context, producer int64, tick time.Time) error {
	batch, err := f.def.batch(producer, tick, f.cfg.Host.Now())
	if err != nil {
		return err
	}
	if f.turn != nil { // otherwise the job has counted for its caller
		if err := f.admit(f.def.Name, f.turn, len(batch)); err != nil {
			return err
		}
	}
	result := make(sink, 1)
	f.replica.ProduceIn(f.epoch, batch, partition.AcksAll, 0, result)
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return errNotCommitted
	}
}

func (s *Stored) batch(producer int64, tick, now time.Time) ([]byte, error) {
	at := tick.UTC().Format(time.RFC3339Nano)
	id := s.Name + "@" + at
	if producer == s.manualProducer() {
		id += "/run"
	}
	headers := []record.RecordHeader{
		{Key: []byte(queuewire.HeaderEventID), Value: []byte(id)}, // a queue without deduplication would warn of HeaderID
		{Key: []byte(queuewire.HeaderSchedule), Value: []byte(s.Name)},
		{Key: []byte(queuewire.HeaderTick), Value: []byte(at)},
	}
	for _, h := range s.Message.Headers {
		headers = append(headers, record.RecordHeader{Key: []byte(h.Key), Value: h.Value})
	}
	b, _ := record.NewBuilder(record.None, 0) // only a level can be wrong
	epoch, sequence := partition.SplitTick(tick.UnixMilli())
	b.SetProducer(producer, epoch, sequence)
	b.Append(now.UnixMilli(), s.Message.Key, s.Message.Value, headers) // with the tick's time, a late job could expire at once
	return b.Build(nil)
}

// sink waits for a batch (partition.ProduceSink).
type sink chan error

func (s sink) Produced(_ int, r partition.ProduceResult) { s <- r.Err }

func (sink) Released(int) {}
