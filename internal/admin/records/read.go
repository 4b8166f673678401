package records

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
)

// A Reading says which records to read, and how.
type Reading struct {
	Topics     []string
	Partitions []int32 // nil: all
	From       admin.Position
	To         *admin.Position // not included; nil: no end
	Count      int64           // 0: no limit
	Group      *Group          // nil: as no member of a consumer group
	Share      *ShareGroup     // nil: as no member of a share group

	Committed     bool // leave out transactions that are open or were aborted
	FetchMaxBytes int32
	MaxWait       time.Duration // how long a broker waits for new records before it answers

	// Warn gets the problems after which the reading goes on. It must be set.
	Warn func(error)
	// Progress, if it is set, is called when the fetching begins, and done when it has ended.
	Progress func(*Meter) (done func())
}

// A Group is a consumer group to read in. Reading.From then only counts for the partitions in
// which the group has committed nothing.
type Group struct {
	Name       string
	ServerSide bool // use the protocol of KIP-848, in which the broker assigns partitions
	Balancers  []kgo.GroupBalancer
}

// A ShareGroup is a share group to read in. The group decides which records come, so the positions
// and partitions of the Reading do not count.
type ShareGroup struct {
	Name          string
	ExitWhenEmpty bool // end when no record is ready
}

// A Sink is where records go. A record counts as read once Flush has returned nil.
type Sink interface {
	Write(*kgo.Record) error
	Flush() error
}

// Run reads into sink until the end or the count is reached, or ctx ends. The end of ctx is
// admin.ErrInterrupted, unless the reading has no other end.
func (plan *Reading) Run(ctx context.Context, connect Connect, sink Sink) error {
	if plan.Share != nil {
		return plan.readShare(ctx, connect, sink)
	}
	var bounds *bounds
	err := connect.ask(ctx, func(ctx context.Context, c *admin.Client) (err error) {
		if plan.Group != nil {
			if err := plan.Group.served(ctx, c); err != nil {
				return err
			}
		}
		bounds, err = findBounds(ctx, c, plan)
		return err
	})
	switch {
	case err != nil:
		return err
	case plan.Group != nil:
		return plan.readGroup(ctx, connect, bounds, sink)
	}
	return plan.readRanges(ctx, connect, bounds, sink)
}

// bounded reports whether the reading ends by itself.
func (plan *Reading) bounded() bool { return plan.To != nil || plan.Count > 0 }

// interrupted returns the error for the end of the context. That is none if the reading would
// never have ended.
func (plan *Reading) interrupted() error {
	if plan.bounded() {
		return admin.ErrInterrupted
	}
	return nil
}

// fetchOptions are how records are fetched, in a group or not.
func (plan *Reading) fetchOptions() []kgo.Opt {
	isolation := kgo.ReadUncommitted()
	if plan.Committed {
		isolation = kgo.ReadCommitted()
	}
	return []kgo.Opt{
		kgo.FetchIsolationLevel(isolation),
		kgo.FetchMaxBytes(plan.FetchMaxBytes),
		kgo.FetchMaxPartitionBytes(max(plan.FetchMaxBytes/4, 1)),
		kgo.FetchMaxWait(max(plan.MaxWait, 10*time.Millisecond)),
		kgo.KeepControlRecords(), // the last offset of a transaction is its marker's
	}
}

// errEnough ends the reading after Count records.
var errEnough = errors.New("enough records")

// countedSink is a sink for a limited number of records.
type countedSink struct {
	Sink
	meter       *Meter
	most, taken int64 // most is 0 if there is no limit
}

// Write returns errEnough after it has written the last record that is wanted.
func (s *countedSink) Write(r *kgo.Record) error {
	if err := s.Sink.Write(r); err != nil {
		return err
	}
	s.meter.add(len(r.Key) + len(r.Value))
	if s.taken++; s.taken == s.most {
		return errEnough
	}
	return nil
}

// counted returns the sink for the fetching that begins now. Call done when it has ended.
func (plan *Reading) counted(sink Sink) (counted *countedSink, done func()) {
	counted, done = &countedSink{Sink: sink, meter: newMeter(), most: plan.Count}, func() {}
	if plan.Progress != nil {
		done = plan.Progress(counted.meter)
	}
	return counted, done
}

// served checks that the broker has the protocol: the client library would
// silently use the classic one.
func (g *Group) served(ctx context.Context, c *admin.Client) error {
	if !g.ServerSide {
		return nil
	}
	resp, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, c.Client)
	if err != nil {
		return c.Explain(ctx, "ask which requests are served", err)
	}
	if slices.ContainsFunc(resp.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool {
		return k.ApiKey == int16(kmsg.ConsumerGroupHeartbeat) && k.MaxVersion >= 1
	}) {
		return nil
	}
	return errors.New("the broker does not serve KIP-848's group protocol (Kafka does from 4.0 on); use --group-protocol classic")
}
