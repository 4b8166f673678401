package lease

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// Count returns how many jobs of a queue are in each state. It includes all that was published or
// settled before the call. It fails if a partition cannot be counted exactly.
func (l *Leases) Count(ctx context.Context, q Queue) (sum queuewire.Counts, _ error) {
	counts, errs := make([]queuewire.Counts, len(q.Topic.Partitions)), make([]error, len(q.Topic.Partitions))
	var wg sync.WaitGroup
	for i := range counts {
		wg.Go(func() { counts[i], errs[i] = l.countPartition(ctx, q.key(int32(i))) })
	}
	wg.Wait()
	var missing error = ErrNoQueue
	for i, err := range errs {
		switch {
		case err == nil:
			sum.Include(&counts[i])
			missing = nil
		case !isNoQueue(err): // the group may have no state yet for a new partition
			return queuewire.Counts{}, unavailable("count the jobs", err)
		}
	}
	return sum, missing
}

var errUnread = errors.New("the broker is still reading them")

// countPartition repeats the call until the leader has read all records.
func (l *Leases) countPartition(ctx context.Context, key peercall.Key) (queuewire.Counts, error) {
	end := time.Now().Add(callTimeout)
	for failures := 0; ; failures++ {
		answer, err := peercall.AwaitLeaderOnce(ctx, l.Peers, peercall.Count, attemptTimeout, key, nil)
		var v queuewire.View
		if err == nil {
			answer.Result, err = peercall.Decode(answer.Result)
		}
		if err == nil {
			v, err = queuewire.Decode(answer.Result)
		}
		switch {
		case l.Node.Image().TopicByID(key.Topic) == nil:
			return v.Counts, ErrNoQueue
		case err == nil && v.Unread == 0, isNoQueue(err):
			return v.Counts, err
		case time.Now().After(end) || !peercall.PauseAfter(ctx, failures):
			return v.Counts, cmp.Or(err, errUnread)
		}
	}
}

// countHere serves a Count request on the leader.
func (l *Leases) countHere(ctx context.Context, p *sharehub.Partition) ([]byte, error) {
	counts, err := p.Count(ctx)
	if err == nil {
		err = l.confirmLeading(peercall.Key(p.Key()))
	}
	return queuewire.Encode(queuewire.View{Counts: counts}), err
}
