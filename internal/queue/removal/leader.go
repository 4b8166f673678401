package removal

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/partition"
)

// Answer answers peercall.WouldRemove. The request has all rules, so it does not matter if this node's metadata lags.
func (c Counter) Answer(ctx context.Context, req peercall.RemovalRequest, r node.Replica) (a peercall.ResultAnswer, err error) {
	var q question
	var f sharehub.Forecast
	switch {
	case json.Unmarshal([]byte(req.Change), &q) != nil, q.Log == nil && (q.Queue == nil || q.Queue.Anew && q.Queue.Rewind == nil):
		err = peercall.ErrMalformed
	case r.HighWatermark() == r.LogStartOffset(): // no share partition is loaded for an empty log
	case q.Log != nil:
		f.Removal, err = c.countRecords(ctx, share.Key(req.Key), r, q.Log)
	default:
		f, err = c.countJobs(ctx, req, r, q)
	}
	a.Result, _ = json.Marshal(f) // this type cannot fail
	return a, err
}

func (c Counter) countJobs(ctx context.Context, req peercall.RemovalRequest, r node.Replica, q question) (sharehub.Forecast, error) {
	f, err := c.forecast(ctx, req, r, q.Queue)
	told := min(len(f.Firsts), q.Firsts)
	if q.Firsts > 0 {
		f.MayBeDuplicates(int64(len(f.Firsts) - told))
	}
	f.Firsts = f.Firsts[:told]
	return f, err
}

func (c Counter) forecast(ctx context.Context, req peercall.RemovalRequest, r node.Replica, change *sharehub.Change) (sharehub.Forecast, error) {
	reading, cancel := context.WithTimeout(ctx, units.Millis(req.ReadMillis))
	defer cancel()
	if change.Anew {
		change.Rewind = new(max(*change.Rewind, r.LogStartOffset()))
		return c.Hub.WouldRemoveAnew(reading, share.Key(req.Key), r, change), nil
	}
	p, err := c.Queues.Open(ctx, share.Key(req.Key), r)
	if p == nil {
		return change.Bound(0, r.HighWatermark()), err
	}
	return p.WouldRemove(ctx, reading, change)
}

func (c Counter) countRecords(ctx context.Context, k share.Key, r node.Replica, change *logChange) (none queuewire.Removal, _ error) {
	own, ok := r.(*partition.Partition)
	if !ok { // another program has replicas of its own
		return queuewire.Removal{Count: r.HighWatermark() - r.LogStartOffset(), UpTo: true, Causes: change.causes()}, nil
	}
	l := ledLog{own, map[string]backlog{}, gapsOf(c.Queues.Image(), k, own)}
	for _, k.Group = range slices.Concat(change.Before.Keepers, change.After.Queues) {
		if start, isNew := change.Starts[k.Group]; isNew {
			l.queues[k.Group] = backlog{start, r.HighWatermark() - max(start, r.LogStartOffset())}
			continue
		}
		var b backlog // a queue that has not begun keeps all
		p, err := c.Queues.Open(ctx, k, r)
		if p != nil {
			b.start, b.jobs, err = p.Backlog(ctx)
		}
		if err != nil {
			return none, err
		}
		l.queues[k.Group] = b
	}
	return l.count(change), nil
}
