package backup

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/backupwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/partition"
)

// tidyWithin limits the requests that clean up, also after an interrupt.
const tidyWithin = 3 * time.Second

// retryBackoff leaves writers time between two attempts at a cut.
var retryBackoff = wait.Backoff{First: 200 * time.Millisecond, Max: 2 * time.Second}

// passingError is a failure of the cluster that another attempt may not have.
type passingError struct{ error }

func (e passingError) Unwrap() error { return e.error }

func isPassing(err error) bool { return errors.As(err, &passingError{}) }

// classify marks the error of a call as passing, unless a broker has refused the call for good.
func classify(err error) error {
	_, answered := errors.AsType[*queuewire.Failure](err)
	if err == nil || answered && !kerr.IsRetriable(err) || errors.Is(err, backupwire.ErrNotServed) {
		return err
	}
	return passingError{err}
}

// askNode makes a call at one node.
func askNode(ctx context.Context, c *admin.Client, node int32, call backupwire.Call) (*backupwire.Answer, error) {
	a, err := call.Ask(ctx, c.Broker(int(node)))
	if err != nil {
		return nil, classify(fmt.Errorf("ask node %d: %w", node, err))
	}
	return a, nil
}

// insist makes a call at one node after the other, and then uses its answer, until both succeed or the client's time is over.
func insist(ctx context.Context, c *admin.Client, call backupwire.Call, use func(*backupwire.Answer) error) (err error) {
	began := time.Now()
	if len(c.DiscoveredBrokers()) == 0 {
		if _, err := c.Admin.BrokerMetadata(ctx); err != nil {
			return c.Explain(ctx, "find the nodes", err)
		}
	}
	for attempt := 0; ; attempt++ {
		brokers := append(c.SeedBrokers(), c.DiscoveredBrokers()...)
		a, failed := call.Ask(ctx, brokers[attempt%len(brokers)])
		if failed == nil {
			err = use(a)
		} else if _, answered := errors.AsType[*queuewire.Failure](failed); answered || err == nil || errors.Is(failed, backupwire.ErrNotServed) {
			err = classify(failed) // a node's reason says more than a node that is down
		}
		pause := retryBackoff.Pause(attempt)
		if !isPassing(err) || time.Since(began) > c.Timeout() && attempt >= len(brokers) || !wait.For(ctx, pause+rand.N(pause)) {
			return err
		}
	}
}

// Hold gives a running cluster the hold of a restored one.
func Hold(ctx context.Context, c *admin.Client) error {
	err := insist(ctx, c, backupwire.Call{Verb: backupwire.Hold}, func(*backupwire.Answer) error { return nil })
	if errors.Is(err, kerr.InvalidRequest) || errors.Is(err, backupwire.ErrNotServed) { // the broker does not know the verb
		return errors.New("these brokers do not support a hold (Fanfold 0.7 or later is required); pause each push queue and schedule instead")
	}
	return err
}

// Resume ends the hold of a restored cluster, and returns which it was.
func Resume(ctx context.Context, c *admin.Client) (ended cluster.Hold, _ error) {
	err := insist(ctx, c, backupwire.Call{Verb: backupwire.Resume}, func(a *backupwire.Answer) error {
		ended = a.Ended
		return nil
	})
	return ended, err
}

// DeclareStoreLost has the cluster go on with a tiered store that lacks its mark or objects. All running nodes must share it.
func DeclareStoreLost(ctx context.Context, c *admin.Client) error {
	all, err := c.Admin.BrokerMetadata(ctx)
	if err != nil {
		return c.Explain(ctx, "find the nodes", err)
	}
	nodes := all.Brokers.NodeIDs()
	for _, node := range nodes {
		a, err := askNode(ctx, c, node, backupwire.Call{Verb: backupwire.MarkStore})
		if err != nil {
			return err
		}
		if a.Mark != "" {
			return adoptStore(ctx, c, nodes, node, a.Mark)
		}
	}
	return errors.New("the object store is not lost: it has the cluster's mark, and the newest upload of each partition")
}

func adoptStore(ctx context.Context, c *admin.Client, nodes []int32, marker int32, mark string) error {
	for _, node := range nodes {
		a, err := askNode(ctx, c, node, backupwire.Call{Verb: backupwire.FindMark, Mark: mark})
		if err != nil {
			return err
		}
		if a.Mark == "" {
			return fmt.Errorf("nothing was changed, because the nodes %d and %d have different stores: correct their mounts or remote.storage.url", marker, node)
		}
	}
	_, err := askNode(ctx, c, marker, backupwire.Call{Verb: backupwire.AdoptStore, Mark: mark})
	return err
}

// cut is a moment that the nodes keep, as a backup that has no objects yet.
type cut struct {
	Backup
	client *admin.Client
	taken  backupwire.Cut
}

// takeCut waits for the client's time until all partitions have leaders. With partial, it then goes on without the others.
func takeCut(ctx context.Context, c *admin.Client, maxPause time.Duration, partial bool) (*cut, error) {
	k, err := askForCut(ctx, c, backupwire.Call{Verb: backupwire.Take, MaxPause: maxPause})
	if partial && isPassing(err) && ctx.Err() == nil {
		return askForCut(ctx, c, backupwire.Call{Verb: backupwire.Take, MaxPause: maxPause, Partial: true})
	}
	return k, err
}

func askForCut(ctx context.Context, c *admin.Client, take backupwire.Call) (k *cut, _ error) {
	err := insist(ctx, c, take, func(a *backupwire.Answer) error {
		k = &cut{client: c, taken: a.Cut}
		err := k.gather(ctx)
		if err != nil {
			k.end()
		}
		return err
	})
	return k, err
}

// gather asks the nodes for their partitions.
func (k *cut) gather(ctx context.Context) error {
	k.Metadata = k.taken.Metadata
	k.Secure = k.taken.Secure
	highest := uint64(1)
	for _, node := range k.taken.Nodes {
		a, err := askNode(ctx, k.client, node, backupwire.Call{Verb: backupwire.Parts, Cut: k.taken.ID})
		if err != nil {
			return err
		}
		for _, told := range a.Parts {
			p, err := newPart(told, node)
			if err != nil {
				return err
			}
			k.Parts, highest = append(k.Parts, p), max(highest, p.Term)
		}
	}
	for _, id := range k.taken.Empty {
		k.Parts = append(k.Parts, &part{PartitionID: id, Term: highest}) // it may have had leaders, and has been restored no more often than the others
	}
	for _, id := range k.taken.Leaderless {
		k.Parts = append(k.Parts, &part{PartitionID: id, Term: highest, Gaps: []gap{{End: unknownEnd, Cause: "the partition had no leader"}}})
	}
	if err := k.index(); err != nil {
		return passingError{err}
	}
	return nil
}

// newPart leaves out what is below the local start, or after the cut.
func newPart(told backupwire.Part, node int32) (*part, error) {
	state, err := partition.ParseState(told.State)
	if err != nil {
		return nil, err
	}
	p := &part{PartitionID: told.PartitionID, Term: told.Term, State: told.State, node: node, logStart: state.LocalStart()}
	for _, s := range told.Segments {
		s.EndOffset = min(s.EndOffset, state.HighWatermark)
		if s.EndOffset > max(s.BaseOffset, state.LocalStart()) {
			p.Segments = append(p.Segments, segment{Segment: s})
		}
	}
	return p, nil
}

// kept renews the cut until stop. The context ends if a node refuses that.
func (k *cut) kept(ctx context.Context) (_ context.Context, stop func()) {
	ctx, fail := context.WithCancelCause(ctx)
	var keeping sync.WaitGroup
	for _, node := range k.taken.Nodes {
		keeping.Go(func() { fail(k.keep(ctx, node)) })
	}
	return ctx, func() {
		fail(nil)
		keeping.Wait()
	}
}

// keep renews the cut at a node until ctx ends, or until the node refuses. A node that is down fails the next read, if any.
func (k *cut) keep(ctx context.Context, node int32) error {
	for wait.For(ctx, backupwire.Lease/12) {
		if _, err := askNode(ctx, k.client, node, backupwire.Call{Verb: backupwire.Renew, Cut: k.taken.ID}); err != nil && !isPassing(err) {
			return err
		}
	}
	return nil
}

// end lets the nodes free their files. Those that it does not reach do so when the lease ends.
func (k *cut) end() {
	ctx, cancel := context.WithTimeout(context.Background(), tidyWithin)
	defer cancel()
	wait.Each(k.taken.Nodes, requestsAtOnce, func(node int32) error {
		_, err := askNode(ctx, k.client, node, backupwire.Call{Verb: backupwire.End, Cut: k.taken.ID})
		return err
	})
}

// read returns batches of a partition, from the one that has an offset.
func (k *cut) read(ctx context.Context, p *part, from, end int64, maxBytes int) ([]byte, error) {
	a, err := askNode(ctx, k.client, p.node, backupwire.Call{Verb: backupwire.Read, Cut: k.taken.ID, Of: p.PartitionID, From: from, End: end, MaxBytes: maxBytes})
	if err != nil {
		return nil, err
	}
	return a.Batches, nil
}
