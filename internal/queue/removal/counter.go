package removal

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/wait"
)

// within is how long a count takes at most. Leaders may read records, and missing ones be elected, in its first half.
const within = 6 * time.Second

// So many queues are counted at a time, and so many partitions of each.
const (
	subjectsTogether   = 32
	partitionsTogether = 8
)

// Queues is what a Counter needs from the queue's service, which documents the methods.
type Queues interface {
	Image() *cluster.Image
	Open(context.Context, share.Key, node.Replica) (*sharehub.Partition, error)
	AwaitElection(context.Context, share.Key) error
}

// Counter counts on one node.
type Counter struct {
	Queues Queues
	Peers  *peercall.Peers
	Hub    *sharehub.Hub
	Leader func(topic cluster.TopicID, partition int32) (node int32)
}

// Effect is what a change does to stored jobs and records, by queue or topic.
type Effect struct {
	Removed []queuewire.Removal
	Early   []queuewire.Removal // delayed jobs that become ready before their time
}

// Count returns what would go if the settings changed. What a deleted queue or topic has does not count.
// rerouted names the topics whose queues may have other rules although their configs are the same.
func (c Counter) Count(ctx context.Context, before, after Settings, rerouted []string) Effect {
	var all []subject
	for _, name := range touchedTopics(before, after, rerouted) {
		all = append(all, c.subjectsOn(name, &before, &after)...)
	}
	return c.count(ctx, all)
}

// CountRewind returns what the rules of a queue would remove after a rewind.
func (c Counter) CountRewind(ctx context.Context, now Settings, r *queuewire.Rewinding) []queuewire.Removal {
	s := subject{now.Image.Topic(r.Topic), r.Group, map[int32]question{}}
	rules := now.Queue(r.Queue).RemovalRules
	for i := int32(0); s.topic != nil && int(i) < len(s.topic.Partitions); i++ {
		from, anew := r.Anew[i]
		replayFrom, replayed := r.Replayed[i]
		part := partOf(rules, i, s.topic)
		q := question{Queue: &sharehub.Change{Before: part, After: part, Rewind: new(max(0, from, replayFrom)), Anew: anew}}
		if (anew || replayed) && q.causes() != nil {
			s.questions[i] = q
		}
	}
	return c.count(ctx, []subject{s}).Removed
}

func (c Counter) count(ctx context.Context, subjects []subject) (all Effect) {
	limit := within
	if deadline, has := ctx.Deadline(); has {
		limit = min(limit, time.Until(deadline)/2) // the change itself needs time too
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	early, cancelEarly := context.WithTimeout(ctx, limit/2)
	defer cancelEarly()
	var mu sync.Mutex
	wait.Each(subjects, subjectsTogether, func(s subject) error {
		sum := c.countSubject(ctx, early, s)
		mu.Lock()
		defer mu.Unlock()
		all.Removed = s.appendCount(all.Removed, sum.result())
		all.Early = s.appendCount(all.Early, sum.early)
		return nil
	})
	return all
}

// appendCount appends a count with the subject's name, unless the count is known to be 0.
func (s subject) appendCount(all []queuewire.Removal, r queuewire.Removal) []queuewire.Removal {
	if r.Count == 0 && !r.Unknown {
		return all
	}
	r.Topic, r.Group = s.topic.Name, s.group
	return append(all, r)
}

func (c Counter) countSubject(ctx, early context.Context, s subject) *total {
	var mu sync.Mutex
	var sum total
	wait.Each(slices.Sorted(maps.Keys(s.questions)), partitionsTogether, func(partition int32) error {
		q := s.questions[partition]
		f, err := c.ask(ctx, early, peercall.Key{Group: s.group, Topic: s.topic.ID, Partition: partition}, q)
		if err != nil {
			f = sharehub.Forecast{Removal: queuewire.Removal{Causes: q.causes(), Unknown: q.causes() != nil}}
		}
		mu.Lock()
		defer mu.Unlock()
		sum.add(q, &f)
		if q.Queue != nil && q.Queue.EndsDelays() {
			sum.addEarly(&f, err == nil)
		}
		return nil
	})
	return &sum
}

// total adds up the partitions of a subject.
type total struct {
	queuewire.Removal
	early queuewire.Removal // see Effect
	ids   *limiter.Trial
	jobs  int64 // that are unfinished in a queue's partitions so far
}

func (t *total) add(q question, f *sharehub.Forecast) {
	if q.Queue != nil {
		f.Count = min(f.Count, f.Jobs)
		t.jobs += f.Jobs
	}
	for _, claim := range f.Firsts {
		if t.ids == nil {
			t.ids = limiter.NewTrial(q.Queue.After.Dedup.Window)
		}
		if t.ids.IsDuplicate(claim) {
			f.Count++
			f.Causes = append(f.Causes, share.ByDuplicates)
		}
	}
	if q.Queue != nil {
		// Of two jobs with one id, the one in an earlier partition may lose. So only the sum limits these duplicates.
		f.Count = min(f.Count, t.jobs-t.Count)
	}
	if f.Count == 0 && !f.Unknown {
		return
	}
	t.Count += f.Count
	t.DeadLetters += f.DeadLetters
	t.UpTo = t.UpTo || f.UpTo
	t.Unknown = t.Unknown || f.Unknown
	t.Causes = append(t.Causes, f.Causes...)
}

// addEarly adds a partition of a queue whose delays are turned off.
func (t *total) addEarly(f *sharehub.Forecast, responded bool) {
	switch {
	case !responded:
		t.early.Unknown = true
	case f.Early != nil:
		t.early.Count += *f.Early
		t.early.UpTo = t.early.UpTo || *f.Early > 0 && f.Count > 0 // the same change may remove them
	case f.Jobs > 0:
		t.early.Count += f.Jobs
		t.early.UpTo = true
	}
}

func (t *total) result() queuewire.Removal {
	slices.Sort(t.Causes)
	t.Causes = slices.Compact(t.Causes)
	t.UpTo = t.UpTo || slices.Contains(t.Causes, share.ByDuplicates) && len(t.Causes) > 1 // it is open which rule acts first
	return t.Removal
}

// ask asks the leader of a partition.
func (c Counter) ask(ctx, early context.Context, k peercall.Key, q question) (f sharehub.Forecast, _ error) {
	if err := cmp.Or(ctx.Err(), c.Queues.AwaitElection(early, share.Key(k))); err != nil {
		return f, err
	}
	text, _ := json.Marshal(q) // this type cannot fail
	until, _ := early.Deadline()
	a, err := peercall.AwaitLeader(ctx, c.Peers, peercall.WouldRemove, peercall.RemovalRequest{Key: k, ReadMillis: time.Until(until).Milliseconds(), Change: string(text)})
	if err == nil {
		err = json.Unmarshal(a.Result, &f)
	}
	return f, err
}
