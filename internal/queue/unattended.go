package queue

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharestate"
)

// A share partition is usually loaded at the first request for it. But jobs must expire, and a limit
// of the length must hold, also while no worker asks. And a backlog should be read before an
// urgent job has to pass it. So a new leader loads the partitions of such queues. Without entries it
// does not know them, and the coordinators of the states tell it.

const (
	// leadersInterval is how often to look for new leaders, while there are such groups.
	leadersInterval = time.Second
	// loadAgain is how often the same leader is asked, because it may have discarded the partition
	// after an error.
	loadAgain = time.Minute
)

// actsUnattended reports whether a group with these configs of its own may have to act without
// workers. It only compares texts, because computing all configs of thousands of groups takes long.
func actsUnattended(configs map[string]string) bool {
	return slices.ContainsFunc(setting.All, func(s setting.Setting) bool { return s.Is(setting.Unattended) && s.On(configs) })
}

// loader has leaders load the share partitions of groups that act without workers.
type loader struct {
	srv *Service
	now chan struct{} // capacity 1: look at once

	mu struct {
		sync.Mutex
		groups  map[string]bool           // that act without workers
		queues  map[uint64]*cluster.Queue // the same, by the id of their entry
		running bool                      // run does
		asked   map[share.Key]*loadRequest
	}
}

// loadRequest is the last request to load a share partition.
type loadRequest struct {
	epoch      int32 // of the leader
	partitions int   // of the topic, among which limits are divided
	again      time.Time
}

func newLoader(s *Service) *loader {
	l := &loader{srv: s, now: make(chan struct{}, 1)}
	l.mu.groups, l.mu.queues, l.mu.asked = map[string]bool{}, map[uint64]*cluster.Queue{}, map[share.Key]*loadRequest{}
	return l
}

// configure takes note of the groups whose configs differ from those of the last image, which may be nil.
func (l *loader) configure(image, last *cluster.Image) {
	var changed iter.Seq[string]
	if last != nil {
		changed = image.GroupsChangedSince(last)
	} else {
		changed = slices.Values(image.GroupsWithConfigs())
	}
	some := false
	l.mu.Lock()
	for group := range changed {
		if delete(l.mu.groups, group); actsUnattended(image.GroupConfigs(group)) {
			l.mu.groups[group], some = true, true
		}
	}
	var due []share.Key
	for was, is := range image.QueuesChangedSince(last) {
		if delete(l.mu.queues, cmp.Or(was, is).ID); is == nil || !actsUnattended(is.Configs) {
			continue
		}
		l.mu.queues[is.ID], some = is, some || !l.mu.running
		if last != nil { // a round for each new queue would cost too much
			due = l.appendLed(due, image, is)
		}
	}
	l.mu.Unlock()
	l.ask(due)
	if some {
		l.look()
	}
}

// appendLed appends the share partitions of a queue that this node leads, or is about to.
func (l *loader) appendLed(keys []share.Key, image *cluster.Image, q *cluster.Queue) []share.Key {
	t := image.Topic(q.Topic)
	for number := int32(0); t != nil && int(number) < len(t.Partitions); number++ {
		leader := l.srv.node.Leader(t.ID, number).Node
		if leader < 0 {
			leader = t.Partitions[number].Replicas[0].Node
		}
		if leader == l.srv.node.NodeID() {
			keys = append(keys, share.Key{Group: q.Group, Topic: t.ID, Partition: number})
		}
	}
	return keys
}

// look begins a round at once. It does not block.
func (l *loader) look() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.mu.running && len(l.mu.groups)+len(l.mu.queues) > 0 {
		l.mu.running = true
		l.srv.host.Go(l.run)
		return
	}
	select {
	case l.now <- struct{}{}:
	default: // a signal is pending already
	}
}

// run does rounds until no group needs them.
func (l *loader) run() {
	tick := time.NewTicker(leadersInterval)
	defer tick.Stop()
	for l.round() {
		select {
		case <-tick.C:
		case <-l.now:
		case <-l.srv.host.Stopping():
			return
		}
	}
}

// round asks the leaders that are new, for the states that this node has.
func (l *loader) round() (more bool) {
	image := l.srv.node.Image()
	var keys []share.Key
	for _, one := range l.srv.Store.Shards.All() {
		if image.QueuesComplete() {
			break
		}
		one.View(func(m *sharestate.Machine) {
			for k := range m.Starts {
				keys = append(keys, k)
			}
		})
	}
	l.mu.Lock()
	keys = slices.DeleteFunc(keys, func(k share.Key) bool { return !l.mu.groups[k.Group] })
	for _, q := range l.mu.queues {
		keys = l.appendLed(keys, image, q)
	}
	before, now := l.mu.asked, time.Now()
	l.mu.asked = make(map[share.Key]*loadRequest, len(before))
	var due []share.Key
	for _, k := range keys {
		t := image.TopicByID(k.Topic)
		if t == nil {
			continue
		}
		r, epoch := before[k], l.srv.node.Leader(k.Topic, k.Partition).Epoch
		if r == nil || r.epoch != epoch || r.partitions != len(t.Partitions) || now.After(r.again) {
			r, due = &loadRequest{epoch, len(t.Partitions), now.Add(WakeInterval)}, append(due, k)
		}
		l.mu.asked[k] = r
	}
	more = len(l.mu.groups)+len(l.mu.queues) > 0
	l.mu.running = more
	l.mu.Unlock()
	l.ask(due)
	return more
}

// ask has the leaders load share partitions. If that fails, a round tries again after WakeInterval.
func (l *loader) ask(keys []share.Key) {
	if len(keys) == 0 {
		return
	}
	ctx, cancel := context.WithCancel(l.srv.host.Context())
	time.AfterFunc(WakeInterval, cancel)
	for _, k := range keys {
		l.mu.Lock()
		r := l.mu.asked[k]
		l.mu.Unlock()
		peercall.AskLeader(ctx, l.srv.peers, peercall.Load, peercall.Key(k), func(_ peercall.Done, err error) {
			if err == nil && r != nil {
				l.mu.Lock()
				defer l.mu.Unlock()
				r.again = time.Now().Add(loadAgain)
			}
		})
	}
}

// answerLoad answers when the share partition is loaded.
func (s *Service) answerLoad(k peercall.Key, r node.Replica, done func(peercall.Done, error)) {
	s.host.Go(func() {
		ctx, cancel := context.WithTimeout(s.host.Context(), AdminWait)
		defer cancel()
		done(peercall.Done{}, s.loadHere(ctx, share.Key(k), r))
	})
}

// loadHere loads a share partition that this node leads, unless its queue was deleted.
func (s *Service) loadHere(ctx context.Context, k share.Key, r node.Replica) error {
	p, err := s.Open(ctx, k, r)
	if p == nil {
		return err
	}
	return p.Refresh(ctx)
}

// loadAfterRewind loads a share partition again if its group acts without workers.
func (s *Service) loadAfterRewind(ctx context.Context, k share.Key, r node.Replica) {
	if actsUnattended(catalog.Configs(s.node.Image(), queuewire.Queue{Topic: s.topicName(k.Topic), Group: k.Group})) {
		_ = s.loadHere(ctx, k, r) // the rewind is done; the loader tries again
	}
}
