package queueapi

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/wait"
)

// Describe describes one queue, even if its topic has been deleted.
func (s *Service) Describe(ctx context.Context, c Caller, d queuewire.Describe) (none queuewire.Described, _ error) {
	ctx, end, err := s.beginChange(ctx, d.Queue)
	if err != nil {
		return none, err
	}
	defer end()
	forRole := !d.Counts && !d.State && !d.Workers && slices.Equal(d.ConfigNames, []string{setting.DeadLetters}) && s.May(c, Need{Op: queue.OpAlterCluster})
	if forRole {
		c = Itself(c.Listener) // a user who manages ACLs needs the dead-letter topic's name to grant the operator role
	}
	if err := s.Allow(c, Need{OpCount, d.Queue}); err != nil {
		return none, err
	}
	if d.Partial && d.Workers { // a description for people, which also needs the group's coordinator
		if err := s.queues.AwaitMajority(ctx); err != nil {
			return none, classify(err, Unavailable)
		}
	}
	s.RecentWithin(ctx, queue.ElectionWait)
	e := s.Definitions().Queue(d.Queue)
	if !e.Works() || ctx.Err() != nil {
		if e, err = s.Find(ctx, c, d.Queue); err != nil {
			return none, err
		}
	}
	described := s.describe(ctx, c, []Entry{e}, d.Details, d.Runs)[0]
	if d.DeadCounts != nil && e.Works() && e.Group == e.Topic && s.May(c, Need{OpRead, d.Queue}) {
		described.DeadCounts = s.countDead(ctx, c, e, *d.DeadCounts)
	}
	if d.PrivateCopies {
		if described.PrivateCopies, err = s.queues.CopiesStayPrivate(ctx, e); err != nil {
			return none, classify(err, Unavailable)
		}
	}
	if d.RoutedTo && s.May(c, Need{queue.OpDescribeConfigs, d.Queue}) {
		described.FormerTargets = s.formerTargets(s.Definitions(), d.Queue)
	}
	if routes := s.routedTo.Load(); d.RoutedTo && routes != nil && e.Configs[setting.DeadLettersTo] == setting.ToRouter && s.May(c, Need{queue.OpDescribeConfigs, d.Queue}) {
		described.RoutedTo = slices.DeleteFunc((*routes)(c, d.Queue), func(topic string) bool { return topic == d.Topic })
		if forRole {
			described.Routed = true
			described.Shared, err = s.sharedTargets(ctx, c, e, described.RoutedTo)
		}
	}
	return described, err
}

// SendPatience is how long a publish to a single queue waits for recent metadata. It is short because partitions
// work without a metadata leader.
const SendPatience = 200 * time.Millisecond

// RecentWithin is a best-effort Recent with a timeout, for calls that should also work while the metadata has no leader.
func (s *Service) RecentWithin(ctx context.Context, maxWait time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	_ = s.queues.Recent(ctx)
}

// List returns a page of the queues that the caller may describe. A list for one topic fails if any of the topic's
// queues is hidden from the caller, because clients use that list to make decisions about the topic.
func (s *Service) List(ctx context.Context, c Caller, l queuewire.List) (page queuewire.Page, err error) {
	if l.Most = cmp.Or(l.Most, queuewire.MaxPage); l.Most < 1 || l.Most > queuewire.MaxPage {
		return page, errorf(Invalid, "a page has 1 to %d queues, not %d", queuewire.MaxPage, l.Most)
	}
	if err := s.begin(); err != nil {
		return page, err
	}
	defer s.calls.Done()
	if err := s.queues.AwaitMajority(ctx); err != nil {
		return page, classify(err, Unavailable)
	}
	ctx, stop := s.untilClose(ctx)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, queue.AdminWait)
	defer cancel()
	if l.After != (Queue{}) && s.queues.Image().QueuesComplete() { // the first page has waited for the entries
		s.RecentWithin(ctx, queue.ElectionWait)
	} else if _, err := s.queues.AllEntries(ctx); err != nil {
		return page, classify(err, Unavailable)
	}
	image := s.queues.Image()
	queues := image.QueuesFrom(cluster.QueueKey(l.After))
	if l.Topic != "" {
		queues = image.QueuesOfTopic(l.Topic)
	} else if l.Group != "" {
		queues = image.QueuesOfGroup(l.Group)
	}
	var entries []Entry
	for q := range queues {
		follows := cmp.Or(cmp.Compare(q.Topic, l.After.Topic), cmp.Compare(q.Group, l.After.Group)) > 0
		if !follows || q.Group != cmp.Or(l.Group, q.Group) {
			continue
		}
		if !s.May(c, Need{OpCount, Queue(q.QueueKey)}) {
			if l.Topic != "" && s.May(c, Need{OpDescribe, Queue{Topic: l.Topic}}) {
				return page, refusal(kerr.GroupAuthorizationFailed, "", "a share group that you may not describe works on topic %s", l.Topic)
			}
			// A user who may describe the cluster sees the names of all topics and groups anyway.
			page.Hidden = page.Hidden || s.May(c, Need{Op: queue.OpDescribeCluster})
			continue
		}
		if page.More = len(entries) == l.Most; page.More {
			break
		}
		entries = append(entries, catalog.Of(image, q))
	}
	page.Queues = s.describe(ctx, c, entries, l.Details, nil)
	for i := range page.Queues {
		if w := page.Queues[i].Workers; w != nil {
			w.Listed = nil
		}
	}
	return page, nil
}

// maxParallelRequests limits the concurrent requests that one call sends to leaders and coordinators.
const maxParallelRequests = 64

// describe returns the details of entries, which must already be authorized. If runs is not nil, it counts only
// the partition in runs.
func (s *Service) describe(ctx context.Context, c Caller, entries []Entry, want queuewire.Details, runs *queuewire.RunsOf) []queuewire.Described {
	maxWait := queue.AdminWait
	if want.Partial {
		maxWait = queue.ElectionWait
	}
	electing, stop := context.WithTimeout(ctx, maxWait)
	defer stop()
	all := make([]queuewire.Described, len(entries))
	var requests []func()
	for i, e := range entries {
		d := &all[i]
		d.Queue, d.ID, d.NoTopic = e.Key(), e.ID, !e.Works()
		d.Paused, d.DeadLetters = setting.Of(setting.Paused).On(e.Configs), catalog.GetsDeadLetters(s.queues.Image(), e.Topic)
		d.Mirror = s.queues.Image().IsMirror(e.Topic)
		d.ConfigsHidden = want.Configs && !s.May(c, Need{queue.OpDescribeConfigs, d.Queue})
		if want.Configs && !d.ConfigsHidden {
			d.Configs = s.queues.DescribeConfigs(e, want.ConfigNames)
		}
		switch _, pushes := s.Definitions().Get(PushKey(d.Queue)); {
		case !want.Workers && (!want.Counts || runs != nil):
		case pushes:
			requests = append(requests, func() { d.Push = s.describePush(ctx, c, e) })
		default:
			d.Push = s.stoppedSubscription(e)
		}
		if want.State {
			requests = append(requests, func() { d.State = s.queues.GroupState(ctx, electing, e.Group) })
		}
		if !want.Counts || !e.Works() {
			continue
		}
		for number := range int32(len(e.Log.Partitions)) {
			if of := *cmp.Or(runs, &queuewire.RunsOf{Partition: number}); of.Partition == number {
				at := len(d.Partitions)
				d.Partitions = append(d.Partitions, queuewire.Partition{})
				requests = append(requests, func() { d.Partitions[at] = s.describePartition(ctx, electing, e, of) })
			}
		}
	}
	if want.Workers {
		requests = append(requests, func() { s.describeWorkers(ctx, entries, all) })
	}
	if want.Counts && want.Partial && runs == nil { // only for display, not for a program that is about to change the queue
		requests = append(requests, func() { s.describeStalls(ctx, entries, all) })
	}
	wait.Parallel(requests, maxParallelRequests)
	return all
}

// describeStalls adds whether each queue is stalled, stuck or failing, as reported by its coordinator.
func (s *Service) describeStalls(ctx context.Context, entries []Entry, all []queuewire.Described) {
	groups := make([]string, len(entries))
	for i, e := range entries {
		groups[i] = e.Group
	}
	stops := s.queues.Adviser.Stops(ctx, groups)
	for i, e := range entries {
		all[i].Stall = stops[e.Key()].Stall
		all[i].Stuck = stops[e.Key()].Stuck
		all[i].Failing = stops[e.Key()].Failing
	}
}

func (s *Service) describePartition(ctx, electing context.Context, e Entry, of queuewire.RunsOf) queuewire.Partition {
	k := share.Key{Group: e.Group, Topic: e.Log.ID, Partition: of.Partition}
	p := queuewire.Partition{Partition: of.Partition, Start: -1}
	err := s.queues.AwaitElection(electing, k)
	if err == nil {
		var at queue.Progress
		at, err = s.queues.Progress(ctx, k)
		p.Start = at.Start
	}
	if p.Start >= 0 {
		most := int(min(max(of.Most, 0), queuewire.MostRuns))
		if of.Due {
			p.View, err = s.queues.Due(ctx, k, most)
		} else if p.View, err = s.queues.ListRuns(ctx, k, max(of.From, 0), most, of.Listing); err == nil && most > 0 {
			err = s.nameWorkers(ctx, e, &p, most)
		}
	}
	p.Failure = FailureOf(err)
	return p
}
