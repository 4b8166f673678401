package admin

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/wait"
)

// How long a client waits for the election of a leader, and how often it asks.
const (
	electionPatience = 5 * time.Second
	electionPause    = 100 * time.Millisecond
)

// elections makes requests wait while a partition or a coordinator has no leader. The client library
// does not ask again then.
type elections struct {
	client   *kgo.Client
	patience time.Duration

	mu     sync.Mutex
	gaveUp time.Time // when a wait last ended without a leader
}

// await calls ask until it reports that no leader is missing. If a wait has just been in vain, it asks only
// once. So a partition that stays down delays a verb once, and not for each of its requests.
func (e *elections) await(ctx context.Context, ask func() (electing bool)) {
	if !ask() {
		return
	}
	patience := e.patience
	if deadline, ok := ctx.Deadline(); ok { // leave time for a partial result
		patience = min(patience, time.Until(deadline)/2)
	}
	e.mu.Lock()
	if time.Since(e.gaveUp) < e.patience {
		patience = 0
	}
	e.mu.Unlock()
	for began := time.Now(); time.Since(began) < patience && wait.For(ctx, electionPause); {
		// The client library keeps a dead coordinator until a list of the brokers lacks it.
		_, _ = (&kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}).RequestWith(ctx, e.client)
		if !ask() {
			return
		}
	}
	e.mu.Lock()
	e.gaveUp = time.Now()
	e.mu.Unlock()
}

// read sends a request that changes nothing, and waits if its coordinator is being elected.
func (c *Client) read(ctx context.Context, req kmsg.Request) (resp kmsg.Response, err error) {
	c.Admin.elections.await(ctx, func() bool {
		resp, err = c.Request(ctx, req)
		return electing(err)
	})
	return resp, err
}

// readSharded is read with the answer of each broker apart.
func (c *Client) readSharded(ctx context.Context, req kmsg.Request) (shards []kgo.ResponseShard) {
	c.Admin.elections.await(ctx, func() bool {
		shards = c.RequestSharded(ctx, req)
		return slices.ContainsFunc(shards, func(s kgo.ResponseShard) bool { return electing(s.Err) })
	})
	return shards
}

// reading is a kmsg.Requestor that sends with read.
type reading struct{ c *Client }

func (r reading) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	return r.c.read(ctx, req)
}

// Admin is the client library's admin client, whose calls below wait for elections.
type Admin struct {
	*kadm.Client
	elections *elections
}

// ListStartOffsets returns the first offset of each partition.
func (a Admin) ListStartOffsets(ctx context.Context, topics ...string) (kadm.ListedOffsets, error) {
	return a.list(ctx, a.Client.ListStartOffsets, topics)
}

// ListEndOffsets returns the high watermark of each partition.
func (a Admin) ListEndOffsets(ctx context.Context, topics ...string) (kadm.ListedOffsets, error) {
	return a.list(ctx, a.Client.ListEndOffsets, topics)
}

// ListCommittedOffsets returns the last stable offset of each partition.
func (a Admin) ListCommittedOffsets(ctx context.Context, topics ...string) (kadm.ListedOffsets, error) {
	return a.list(ctx, a.Client.ListCommittedOffsets, topics)
}

// ListOffsetsAfterMilli returns the first offset at or after a time, or else the end, of each partition.
func (a Admin) ListOffsetsAfterMilli(ctx context.Context, millis int64, topics ...string) (kadm.ListedOffsets, error) {
	return a.list(ctx, func(ctx context.Context, topics ...string) (kadm.ListedOffsets, error) {
		return a.Client.ListOffsetsAfterMilli(ctx, millis, topics...)
	}, topics)
}

func (a Admin) list(ctx context.Context, list func(context.Context, ...string) (kadm.ListedOffsets, error), topics []string) (listed kadm.ListedOffsets, err error) {
	a.elections.await(ctx, func() bool {
		listed, err = list(ctx, topics...)
		missing := electing(err)
		listed.Each(func(o kadm.ListedOffset) { missing = missing || electing(o.Err) })
		return missing
	})
	return listed, err
}

// FetchManyOffsets returns the committed offsets of groups.
func (a Admin) FetchManyOffsets(ctx context.Context, groups ...string) (fetched kadm.FetchOffsetsResponses) {
	a.elections.await(ctx, func() bool {
		fetched = a.Client.FetchManyOffsets(ctx, groups...)
		return slices.ContainsFunc(groups, func(name string) bool { return electing(fetched[name].Err) })
	})
	return fetched
}

// DescribeTransactions returns the states of transactional ids.
func (a Admin) DescribeTransactions(ctx context.Context, ids ...string) (described kadm.DescribedTransactions, err error) {
	a.elections.await(ctx, func() bool {
		described, err = a.Client.DescribeTransactions(ctx, ids...)
		return electing(err)
	})
	return described, err
}

// DeleteGroups deletes groups. It asks again only for those whose coordinator has not answered.
func (a Admin) DeleteGroups(ctx context.Context, groups ...string) (all kadm.DeleteGroupResponses, err error) {
	all, groups = kadm.DeleteGroupResponses{}, slices.Clone(groups)
	a.elections.await(ctx, func() bool {
		var some kadm.DeleteGroupResponses
		some, err = a.Client.DeleteGroups(ctx, groups...)
		maps.Copy(all, some)
		groups = slices.DeleteFunc(groups, func(name string) bool { return some[name].Group != "" })
		return electing(err)
	})
	return all, err
}

// electionErrors say that there is no leader, or a new one that is not ready.
var electionErrors = []*kerr.Error{
	kerr.OffsetNotAvailable, kerr.LeaderNotAvailable, kerr.NotLeaderForPartition,
	kerr.CoordinatorNotAvailable, kerr.NotCoordinator, kerr.CoordinatorLoadInProgress,
}

// electing reports whether an election may cure an error. That includes a leader that cannot be reached.
func electing(err error) bool {
	if shards, ok := errors.AsType[*kadm.ShardErrors](err); ok {
		for i := range shards.Errs {
			if electing(shards.Errs[i].Err) {
				return true
			}
		}
	}
	if code, ok := errors.AsType[*kerr.Error](err); ok {
		return slices.Contains(electionErrors, code)
	}
	return errors.As(err, new(*net.OpError)) || kgo.IsRetryableBrokerErr(err)
}
