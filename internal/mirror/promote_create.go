package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/catalog"
)

// prepareQueues makes the queues of the topics exist here, with their settings.
func (p *promotion) prepareQueues(ctx context.Context) error {
	err := p.eachQueue(func(q movedQueue) error { return p.checkQueue(ctx, q) })
	if err != nil {
		return err
	}
	var failed map[admin.Queue]error
	if !p.DryRun { // a queue that the export lacks is created from its copied configs
		failed = p.target.createQueues(ctx, slices.DeleteFunc(p.movedQueues(), func(q movedQueue) bool { return p.adopted.queues[q.Queue] }))
	}
	return p.eachQueue(func(q movedQueue) error {
		if err := failed[q.Queue]; err != nil {
			return err
		}
		return cmp.Or(p.compareSettings(ctx, q), p.copyPause(ctx, q))
	})
}

// markDeletedQueues copies the marks of deleted queues. Without its mark, a worker would recreate such a queue and run
// all its finished jobs again.
func (p *promotion) markDeletedQueues(ctx context.Context) error {
	if p.DryRun {
		return nil
	}
	for _, q := range p.deleted {
		_, err := p.target.CallMirrors(ctx, mirrorwire.Call{MarkDeleted: &mirrorwire.DeletedQueue{Topic: p.mirrors[q.Topic].ID, Group: q.Group}})
		if err != nil {
			p.note(q.Topic, "%s is deleted at the source, but a worker can recreate it here and repeat its jobs: %v", q, err)
		}
	}
	return ctx.Err()
}

// compareSettings adds a note for each target setting that differs from the source and can remove jobs. It also
// copies the missing settings of a group that was created only by a worker joining it.
func (p *promotion) compareSettings(ctx context.Context, q movedQueue) error {
	ctx, cancel := context.WithTimeout(ctx, p.target.Timeout())
	defer cancel()
	own, err := admin.OwnQueueConfigs(ctx, p.target.Client, q.Queue)
	switch {
	case q.source.Configs == nil, err != nil && p.DryRun: // a dry run has not created the queue
		return nil
	case err != nil:
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(own)) {
		removesJobs := setting.Of(name).Is(setting.Private) && name != setting.Name && name != setting.Paused
		if theirs := q.source.Configs[name]; removesJobs && theirs != own[name] {
			p.note(q.Topic, "%s has %s=%s here, and %s at the source", q.Queue, name, own[name], cmp.Or(theirs, "the default"))
		}
	}
	if !p.Force && !p.DryRun && q.source.Unfinished != 0 && ttlOf(own) < ttlOf(q.source.Configs) {
		return errShorterTTL // checkTTLs cannot foresee a definition that fails to apply
	}
	if p.DryRun || q.source.Configs[setting.Name] != "" || own[setting.InvalidDelays] != "" { // see catalog.Entry.CameByJoining
		return nil
	}
	return p.completeJoined(ctx, q, own)
}

// ttlOf returns a queue's time to live in milliseconds, or the largest number if it has none.
func ttlOf(configs map[string]string) int64 {
	millis, err := strconv.ParseInt(configs[setting.TTL], 10, 64)
	if err != nil || millis <= 0 {
		return math.MaxInt64
	}
	return millis
}

// completeJoined gives the source's settings to a share group that exists here only because a worker has connected early.
// An export leaves out the settings that every new queue has, such as delays, and such a group lacks them.
func (p *promotion) completeJoined(ctx context.Context, q movedQueue, own map[string]string) error {
	missing := maps.Clone(q.source.Configs)
	maps.DeleteFunc(missing, func(name, _ string) bool {
		return own[name] != "" || name == setting.DeadLettersTo && own[setting.DeadLetters] != ""
	})
	_, err := admin.CreateQueue(ctx, p.target.Client, queuewire.Spec{Queue: q.Queue, Mode: queuewire.OnlyChange, Configs: missing})
	return err
}

// isPaused reports whether the source's configs or its export show a queue as paused.
func (p *promotion) isPaused(q movedQueue) bool {
	entry := declared.EntryOf(&declared.Queue{Name: q.Topic, Group: q.Group})
	return setting.Of(setting.Paused).On(q.source.Configs) || p.adopted.paused[entry.ID()]
}

// copyPause pauses a queue that is paused at the source. It never resumes a queue, which may have been paused here on
// purpose.
func (p *promotion) copyPause(ctx context.Context, q movedQueue) error {
	if p.DryRun || !p.isPaused(q) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, p.target.Timeout())
	defer cancel()
	_, _, err := admin.PauseQueue(ctx, p.target.Client, q.Queue, true)
	return err
}

// delays returns the exchange whose delayed messages wait in the queue. ok is false for other queues.
func (q movedQueue) delays() (exchange catalog.Name, ok bool) {
	// The config has the whole name, even if that of the topic is shortened.
	name, _ := catalog.ParseName(cmp.Or(q.source.Configs[setting.Name], q.Topic))
	return delayedExchange(name)
}

// needExchange returns an error unless a delayed exchange exists here. Without it, due messages would be dropped.
func (p *promotion) needExchange(ctx context.Context, x catalog.Name) error {
	ref := declared.Ref{Kind: declared.KindExchange, VirtualHost: cmp.Or(x.VirtualHost, "/"), Name: x.Name}
	if p.adopted.entries[ref] {
		return nil
	}
	// Probe with a dry run of a binding, which detects a missing exchange without knowing the exchange's arguments.
	probe := declared.EntryOf(&declared.Binding{VirtualHost: x.VirtualHost, Source: x.Name, Exchange: x.Name, Key: "1"})
	o, err := apply.To(p.target.Client).Declare(ctx, probe, declared.Mode{DryRun: true})
	if o.Result == declared.Failed {
		return fmt.Errorf("it holds the delayed messages of %s, so declare that here with its bindings first: %s", ref, o.Detail)
	}
	return err
}

// checkQueue returns why a queue cannot be created here as it is at the source.
func (p *promotion) checkQueue(ctx context.Context, q movedQueue) error {
	configs := q.source.Configs
	dead := configs[setting.DeadLetters]
	exchange, delays := q.delays()
	switch to := configs[setting.DeadLettersTo]; {
	case q.Group == "":
		return errors.New("you may not describe its group, so it would be left behind")
	case p.adopted.queues[q.Queue]:
	case delays:
		return p.needExchange(ctx, exchange)
	case to == setting.ToRouter, configs[setting.Name] != "" && !p.Force: // without its exchange it would drop its dead letters
		why := cmp.Or(p.adopted.failed[q.Queue], "apply the source's export first, or let its program declare it")
		return p.needQueue(ctx, q.Queue, "it belongs to AMQP or SQS, and is not declared here: "+why)
	case to == setting.ToQueue && dead != "" && !slices.Contains(p.names, dead) && p.needQueue(ctx, admin.Queue{Topic: dead}, "") != nil:
		return p.needQueue(ctx, q.Queue, "its dead letters go to the queue "+dead+", which is not here: promote that too, or create it")
	}
	return nil
}

// needQueue returns an error with the given text unless the queue exists at the target. If q has no group, any queue of
// the topic is enough.
func (p *promotion) needQueue(ctx context.Context, q admin.Queue, text string) error {
	ctx, cancel := context.WithTimeout(ctx, p.target.Timeout())
	defer cancel()
	found, err := admin.FindQueues(ctx, p.target.Client, queuewire.List{Topic: q.Topic})
	for i := range found {
		if q.Group == "" || found[i].Key() == q {
			return nil
		}
	}
	return errors.Join(errors.New(text), err)
}

// createQueues creates the queues that the target lacks. Existing queues keep their settings. A queue can be created
// only after its dead-letter queue, so failures are retried as long as each pass makes progress.
func (c *cluster) createQueues(ctx context.Context, queues []movedQueue) (failed map[admin.Queue]error) {
	for {
		failed = map[admin.Queue]error{}
		var left []movedQueue
		for _, q := range queues {
			if err := c.createQueue(ctx, q); err != nil {
				failed[q.Queue] = fmt.Errorf("%w. If you create the queue here yourself, it keeps your settings", err)
				left = append(left, q)
			}
		}
		if len(left) == len(queues) {
			return failed
		}
		queues = left
	}
}

func (c *cluster) createQueue(ctx context.Context, q movedQueue) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout())
	defer cancel()
	if q.source.Configs == nil {
		if _, err := admin.OwnQueueConfigs(ctx, c.Client, q.Queue); err != nil {
			return fmt.Errorf("its settings at the source are not known, because reading them needs permission to describe-configs group %s: %w", q.Group, err)
		}
		return nil
	}
	spec := queuewire.Spec{Queue: q.Queue, Mode: queuewire.OnlyCreate, Configs: maps.Clone(q.source.Configs), From: &queuewire.Position{Kind: queuewire.AtBeginning}}
	if _, delays := q.delays(); !delays { // any other queue with a name also needs its gateway's definition
		delete(spec.Configs, setting.Name)
	}
	if spec.Configs[setting.DeadLetters] == "" && spec.Configs[setting.DeadLettersTo] != setting.ToRouter {
		delete(spec.Configs, setting.DeadLetters)
		spec.NoDeadLetters = true
	}
	_, err := admin.CreateQueue(ctx, c.Client, spec)
	return err
}
