package lease

import (
	"container/list"
	"time"

	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// watchFor is how long a leader keeps a watch. It cannot know whether the line still exists.
	watchFor = 20 * time.Second
	// checkEvery is how often a line looks for new partitions and new leaders.
	checkEvery = 2 * time.Second
	// maxWoken is how many takes one answer of a watch wakes.
	maxWoken = 64
)

// watchBackoff delays a watch after others have led to no job, so that a partition which fails, or
// which only seems to have jobs, is not asked all the time.
var watchBackoff = wait.Backoff{First: time.Millisecond, Max: 250 * time.Millisecond}

type queueKey struct {
	topic [16]byte
	group string
}

// line is the FIFO list of takes that wait for one queue on this node. Leases.mu guards it.
type line struct {
	key     queueKey
	waiters list.List // of *waiter; the first is woken first
	watches []*watch  // by partition; nil: none is under way
	misses  []int     // by partition: how many watches in a row have led to no job
}

// watch is one round of waiting for a partition: the call to its leader, and then the takes that the response wakes.
// The next round starts only after all those takes have asked for jobs, or the leader would report the same jobs again.
type watch struct {
	partition int32
	epoch     int32 // of the leader that was asked
	began     time.Time
	woken     int  // takes that have not asked yet
	early     bool // see peercall.WatchRequest
}

// waiter is a take in a line.
type waiter struct {
	line      *line
	place     *list.Element
	woken     chan struct{} // closed when by and partition are set
	by        *watch
	partition int32
	holder    bool // it is a Holder, whose rounds do not wait for a commit
}

// join puts a take into the line of its queue: at the front if it has waited before.
func (l *Leases) join(q Queue, w *waiter, front bool) *waiter {
	key := queueKey{q.Topic.ID, q.Group}
	l.mu.Lock()
	n := l.mu.lines[key]
	if n == nil {
		n = &line{key: key}
		l.mu.lines[key] = n
		time.AfterFunc(checkEvery, func() { l.check(n) })
	}
	n.grow(len(q.Topic.Partitions))
	w.line = n
	w.woken = make(chan struct{})
	if front {
		w.place = n.waiters.PushFront(w)
	} else {
		w.place = n.waiters.PushBack(w)
	}
	l.watchAndUnlock(n)
	return w
}

func (n *line) grow(partitions int) {
	for len(n.watches) < partitions {
		n.watches, n.misses = append(n.watches, nil), append(n.misses, 0)
	}
}

// leave removes a take from its line. If the take was woken, gotJobs reports whether it then received jobs.
func (l *Leases) leave(w *waiter, gotJobs bool) {
	l.mu.Lock()
	n := w.line
	if w.by == nil {
		n.waiters.Remove(w.place)
		l.mu.Unlock()
		return
	}
	if gotJobs {
		n.misses[w.partition] = 0
	}
	if w.by.woken--; w.by.woken == 0 {
		n.end(w.by)
	}
	l.watchAndUnlock(n)
}

// end ends a round, unless another one has replaced it.
func (n *line) end(w *watch) {
	if n.watches[w.partition] == w {
		n.watches[w.partition] = nil
	}
}

// watchAndUnlock begins a round for each partition that has none, if takes wait. The caller holds mu,
// which is released.
func (l *Leases) watchAndUnlock(n *line) {
	var now []*watch
	for number, w := range n.watches {
		if w != nil || n.waiters.Len() == 0 {
			continue
		}
		leader := l.Node.Leader(n.key.topic, int32(number))
		w = &watch{partition: int32(number), epoch: leader.Epoch, began: time.Now()}
		w.early = leader.Node != l.Node.NodeID() && !n.waiters.Front().Value.(*waiter).holder
		if n.watches[number] = w; n.misses[number] == 0 {
			now = append(now, w)
		} else {
			time.AfterFunc(watchBackoff.Pause(n.misses[number]-1), func() { l.ask(n, w) })
		}
	}
	l.mu.Unlock()
	for _, w := range now {
		l.ask(n, w)
	}
}

// ask sends a watch to the leader of its partition.
func (l *Leases) ask(n *line, w *watch) {
	if l.Host.UntilStop().Err() != nil {
		return
	}
	key := peercall.Key{Group: n.key.group, Topic: n.key.topic, Partition: w.partition}
	req := peercall.WatchRequest{Key: key, WaitMillis: watchFor.Milliseconds(), Early: w.early}
	peercall.AskLeaderOnce(l.Peers, peercall.Watch, req, func(a peercall.ReadyAnswer, err error) {
		if err == nil {
			_, err = peercall.Decode(a.Result)
		}
		if isNoQueue(err) || l.Node.Image().TopicByID(key.Topic) == nil {
			a.Ready = maxWoken // the takes find out themselves, and end
		}
		l.mu.Lock()
		if a.Ready > 0 || err != nil {
			n.misses[w.partition]++ // until a take gets jobs
		} else {
			n.misses[w.partition] = 0
		}
		for w.woken < int(min(a.Ready, maxWoken)) && n.waiters.Len() > 0 {
			next := n.waiters.Remove(n.waiters.Front()).(*waiter)
			next.by, next.partition = w, w.partition
			close(next.woken)
			w.woken++
		}
		if w.woken == 0 {
			n.end(w)
			if err == nil {
				n.misses[w.partition] = 0
			}
		}
		l.watchAndUnlock(n)
	})
}

// check replaces the watches that may never be answered, and adds those of new partitions. It deletes
// a line without takes and watches. Until then, takes that come and go share the same watches.
func (l *Leases) check(n *line) {
	topic := l.Node.Image().TopicByID(n.key.topic)
	l.mu.Lock()
	if topic != nil {
		n.grow(len(topic.Partitions))
	}
	used := n.waiters.Len() > 0
	for _, w := range n.watches {
		switch {
		case w == nil:
		case l.Node.Leader(n.key.topic, w.partition).Epoch != w.epoch, time.Since(w.began) > watchFor+attemptTimeout:
			n.end(w)
		default:
			used = true
		}
	}
	if !used || l.Host.UntilStop().Err() != nil {
		delete(l.mu.lines, n.key)
		l.mu.Unlock()
		return
	}
	time.AfterFunc(checkEvery, func() { l.check(n) })
	l.watchAndUnlock(n)
}
