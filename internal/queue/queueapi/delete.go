package queueapi

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/lease"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Deletion is a request to delete a queue, with additional options for gateways.
type Deletion struct {
	queuewire.Delete
	// If is a condition that returns an error to prevent the deletion. It may be called several times. A
	// [Service.Keep] or a declaration that starts after the last call either prevents the deletion or finds the queue
	// deleted.
	If func(context.Context, Entry) error
	// Definitions are applied atomically with the deletion. Definitions that the queue owns are deleted automatically.
	Definitions []Change
}

// Delete deletes a queue with its settings and definitions, and also its group if the group has no other queue. It
// is atomic, and never deletes a newer queue with the same name.
func (s *Service) Delete(ctx context.Context, c Caller, d Deletion) (*queuewire.Deleted, error) {
	ctx, end, err := s.beginChange(ctx, d.Queue)
	if err != nil {
		return nil, err
	}
	defer end()
	if !slices.Contains([]queuewire.TopicFate{queuewire.KeepTopics, queuewire.DeleteTopics, queuewire.DeleteUnread}, d.Topics) {
		return nil, errorf(Invalid, "%.50q is not a valid choice for what happens to the topics", d.Topics)
	}
	e, err := s.Find(ctx, c, d.Queue)
	if err != nil {
		return nil, err
	}
	if d.ID = cmp.Or(d.ID, e.ID); d.ID != e.ID {
		return nil, errReplaced(d.Queue)
	}
	if err := s.Allow(c, Need{OpDiscard, d.Queue}, Need{queue.OpConfigureGroup, d.Queue}); err != nil {
		return nil, err
	}
	r := &removal{s: s, caller: c, d: d}
	if err := queue.Replan(ctx, func() error { return r.attempt(ctx) }); err != nil {
		if r.closing != nil {
			_ = s.queues.Reopen(s.open, r.closing) // if this fails, any node reopens the queue shortly afterwards
		}
		return nil, classify(err, Unavailable)
	}
	if !d.DryRun {
		s.queues.AwaitEffects(ctx, r.Plan)
	}
	return &r.deleted, nil
}

func errReplaced(q Queue) error {
	return refusal(kerr.GroupIDNotFound, "", "%s was deleted by another call meanwhile", q)
}

// removal holds the state of one call of Delete.
type removal struct {
	*catalog.Plan // of the last attempt
	s             *Service
	caller        Caller
	d             Deletion

	closing *cluster.Queue // the entry that this call has marked as closing, or nil
	deleted queuewire.Deleted
}

// attempt tries the deletion once. It runs all checks before it closes the queue, so that a refused deletion does
// not disturb clients, and repeats them afterwards.
func (r *removal) attempt(ctx context.Context) (err error) {
	image := r.s.queues.Image()
	if r.d.Topics != queuewire.KeepTopics {
		if image, err = r.s.queues.AllEntries(ctx); err != nil {
			return err
		}
	}
	e := catalog.Of(image, image.QueueByID(r.d.ID))
	if e.Queue == nil {
		return errReplaced(r.d.Queue)
	}
	if err := r.check(ctx, image, e); err != nil || r.d.DryRun {
		return err
	}
	if e.Works() && (r.d.IfEmpty || r.d.If != nil) {
		if e, err = r.close(ctx, e); err != nil {
			return err
		}
		image = r.s.queues.Image() // its topic may be gone by now
		if err := r.check(ctx, image, catalog.Of(image, e.Queue)); err != nil {
			return err
		}
	}
	return r.s.commit(ctx, r.caller, r.Plan)
}

// check plans the deletion of one version of the queue, and checks its conditions.
func (r *removal) check(ctx context.Context, image *cluster.Image, e Entry) error {
	if err := r.plan(ctx, image, e); err != nil || !e.Works() {
		return err
	}
	ctx, cancel := r.s.queues.WhileExists(ctx, e)
	defer cancel()
	var err error
	if r.d.IfEmpty && e.Sealed {
		err = r.s.queues.AwaitSealed(ctx, e)
	}
	if err == nil {
		r.deleted.Counts, err = r.s.checkConditions(ctx, &r.d, e)
	}
	if err != nil && !r.s.Definitions().Current(e).Works() {
		return cluster.ErrChangedMeanwhile
	}
	return err
}

// checkConditions returns an error if d.IfEmpty or d.If prevents the deletion. It also returns the queue's counts
// if they are known.
func (s *Service) checkConditions(ctx context.Context, d *Deletion, e Entry) (counts *Counts, _ error) {
	if d.IfEmpty {
		n, err := s.queues.Leases.Count(ctx, lease.Queue{Topic: e.Log, Group: e.Group})
		if err != nil && !errors.Is(err, kerr.GroupIDNotFound) { // a group that has not begun has no jobs
			return nil, err
		}
		if left := n.Ready + n.Blocked + n.Delayed + n.Dead; left > 0 {
			return nil, refusal(kerr.PolicyViolation, queuewire.NotEmpty, "%s has %s; nothing was deleted", d.Queue, units.Plural(left, "job"))
		}
		counts = &n
	} else {
		counts = s.roughCount(ctx, e)
	}
	if d.If != nil {
		return counts, d.If(ctx, e)
	}
	return counts, nil
}

// close marks the queue as closing, and returns its entry once all nodes know that.
func (r *removal) close(ctx context.Context, e Entry) (Entry, error) {
	if e.Closing && (e.Sealed || !r.d.IfEmpty) { // closing it again would make concurrent deletions restart each other
		r.s.queues.Spread(ctx)
		return e, nil
	}
	p := catalog.NewPlan(r.Before)
	p.Add(&cluster.ChangeQueue{ID: e.ID, Version: e.Version, Closing: true, Sealed: r.d.IfEmpty})
	if err := r.s.queues.Commit(ctx, p); err != nil {
		return e, err
	}
	r.closing = p.Image.QueueByID(e.ID)
	return catalog.Of(p.Image, r.closing), nil
}

func (r *removal) plan(ctx context.Context, image *cluster.Image, e Entry) error {
	r.Plan, r.deleted = catalog.NewPlan(image), queuewire.Deleted{ID: e.ID}
	of := queuewire.Deletion{Topic: e.Topic, Group: e.Group, DeadTopic: catalog.OwnDeadTopic(e.Configs), DeadLetterQueue: r.d.Topics == queuewire.DeleteUnread}
	for q := range image.QueuesWithTarget(of.DeadTopic) {
		if q.Group == e.Group && q.ID != e.ID && image.Topic(q.Topic) != nil { // a shared dead-letter topic is deleted with the last queue that uses it
			r.deleted.Kept, of.DeadTopic = []string{of.DeadTopic}, ""
			break
		}
	}
	withTopics, err := r.deletesTopics(of)
	if err != nil {
		return err
	}
	if err := r.remove(ctx, e, !withTopics); err != nil {
		return err
	}
	other, _ := catalog.Harm(image, of)
	r.deleted.Needed, r.deleted.GroupStays = other != nil || r.deleted.Kept != nil, catalog.HasQueues(r.Image, e.Group)
	results := queue.ResultsTopic(image, e.Key())
	if results != nil && (!withTopics || catalog.FirstOnTopic(image, results.Name).Works()) {
		r.deleted.Kept = append(r.deleted.Kept, results.Name)
		results = nil
	}
	if r.Define(r.d.Definitions...); !withTopics {
		r.deleted.Kept = slices.DeleteFunc(append(of.Topics(), r.deleted.Kept...), func(name string) bool { return image.Topic(name) == nil })
		return r.Err
	}
	if dead := catalog.Of(image, r.Image.Queue(cluster.QueueKey{Topic: of.DeadTopic, Group: of.DeadTopic})); dead.Queue != nil {
		if err := r.s.Allow(r.caller, Need{OpDiscard, dead.Key()}, Need{queue.OpConfigureGroup, dead.Key()}); err != nil {
			return err
		}
		if err := r.remove(ctx, dead, false); err != nil {
			return err
		}
	}
	for _, name := range of.Topics() {
		r.RestsOnTopic(name)
		gone := queuewire.Topic{Name: name}
		if t := r.Image.Topic(name); t != nil {
			if err := r.s.Allow(r.caller, Need{OpDelete, Queue{Topic: name}}); err != nil {
				return err
			}
			r.Add(&cluster.DeleteTopic{ID: t.ID, TimeMs: r.s.Now().UnixMilli()})
			gone = describeTopic(t)
		}
		r.deleted.Topics = append(r.deleted.Topics, gone)
	}
	if results != nil { // it is a part of the queue, so it needs no permission of its own
		r.RestsOnTopic(results.Name)
		r.Add(&cluster.DeleteTopic{ID: results.ID, TimeMs: r.s.Now().UnixMilli()})
		r.deleted.Topics = append(r.deleted.Topics, describeTopic(results))
	}
	return r.Err
}

// remove plans the deletion of one entry. It fails if members of the group still subscribe to the topic.
func (r *removal) remove(ctx context.Context, e Entry, topicStays bool) error {
	g, err := r.s.queues.SyncGroup(ctx, e.Group)
	if err != nil {
		return err
	}
	if slices.Contains(g.Subscribed, e.Topic) {
		return refusal(kerr.NonEmptyGroup, queuewire.HasWorkers, "group %q has members that work on topic %s; stop them first", e.Group, e.Topic)
	}
	r.Plan.Delete(e, topicStays)
	if topicStays && e.Works() && e.Group == e.Topic && catalog.GetsDeadLetters(r.Image, e.Topic) {
		r.deleted.GetsDeadLetters = true
		ctx, cancel := context.WithTimeout(ctx, roughCountTimeout)
		defer cancel()
		if ends, _, err := r.s.queues.Offsets(ctx, e.Log, queuewire.Position{Kind: queuewire.AtEnd}); err == nil { // on an error, a later queue on this topic gets the old records too
			r.NoteEnds(e.Log, ends)
		}
	}
	return r.Err
}

// deletesTopics reports whether the queue's topics are deleted with it.
func (r *removal) deletesTopics(of queuewire.Deletion) (bool, error) {
	if r.d.Topics == queuewire.KeepTopics {
		return false, nil
	}
	other, harm := catalog.Harm(r.Before, of)
	allowed := r.s.queues.Settings().DeleteTopics
	switch {
	case other == nil && allowed || r.d.Topics == queuewire.DeleteUnread:
		return other == nil && allowed, nil
	case !allowed:
		return false, refusal(kerr.TopicDeletionDisabled, "", "delete.topic.enable is false on this broker; nothing was deleted")
	case r.s.May(r.caller, Need{queue.OpDescribeGroup, Queue{Group: other.Group}}):
		return false, refusal(kerr.PolicyViolation, "", "share group %q %s; nothing was deleted", host.Clip(other.Group), harm)
	}
	return false, refusal(kerr.PolicyViolation, "", "a share group that you may not describe %s; nothing was deleted", harm)
}

// Keep cancels a conditional deletion in progress. A gateway calls it after recording a use of the queue that
// [Deletion].If checks for. It returns nil once no deletion can miss that use, and [NotFound] if the queue is
// already deleted.
func (s *Service) Keep(ctx context.Context, e Entry) error {
	return classify(queue.Replan(ctx, func() error {
		if err := s.queues.Recent(ctx); err != nil {
			return err
		}
		switch now := s.Definitions().Current(e); {
		case !now.Works():
			return noQueue(e.Key())
		case now.Closing:
			return s.queues.Reopen(ctx, now.Queue)
		}
		return nil
	}), Unavailable)
}

// Reached verifies that a message that was just committed to a queue's topic has reached the queue. It returns
// [NotFound] if the queue was deleted first and only its topic remains. A gateway calls it before it confirms the
// message.
func (s *Service) Reached(ctx context.Context, e Entry) error {
	now := s.Definitions().Current(e)
	if now.Works() && now.Sealed {
		ctx, cancel := context.WithTimeout(ctx, changeTimeout)
		defer cancel()
		version := now.Version
		if !s.queues.AwaitImage(ctx, func(image *cluster.Image) bool {
			now = Definitions{image}.Current(e)
			return !now.Works() || now.Version != version
		}) {
			return errorf(Unavailable, "it is not known whether %s has the message, because it may just have been deleted", e.Key())
		}
	}
	if !now.Works() {
		return noQueue(e.Key())
	}
	return nil
}
