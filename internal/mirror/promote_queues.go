package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/mirror/mirrorwire"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/setting"
)

// queuesOf returns the queues of a topic: as the source has just told them, or else as the last report has them.
func (p *promotion) queuesOf(topic string) []mirrorwire.Queue {
	r := p.groups.Load()
	if r == nil {
		return p.mirrors[topic].Progress.Queues
	}
	if r.failure != nil || !r.topics[topic] {
		return withEarlier(r.queues[topic], p.mirrors[topic].Progress.Queues)
	}
	return r.queues[topic]
}

// moveQueues prepares the queues while their topics are still mirrors. So none of them delivers a job from a wrong place,
// and retention removes none in between.
func (p *promotion) moveQueues(ctx context.Context) error {
	var queues []movedQueue
	for _, name := range p.names {
		for _, q := range p.queuesOf(name) {
			queues = append(queues, movedQueue{admin.Queue{Topic: name, Group: q.Group}, q})
		}
	}
	each := func(do func(movedQueue) error) error {
		for _, q := range queues {
			if err := do(q); err != nil {
				if err := p.spare(q.Topic, fmt.Errorf("%s: %w", q.Queue, err)); err != nil {
					return err
				}
			}
		}
		queues = slices.DeleteFunc(queues, func(q movedQueue) bool { return !slices.Contains(p.names, q.Topic) })
		return nil
	}
	if err := each(func(q movedQueue) error { return p.checkQueue(ctx, q) }); err != nil {
		return err
	}
	if !p.DryRun {
		failed := p.target.createQueues(ctx, queues)
		if err := each(func(q movedQueue) error { return failed[q.Queue] }); err != nil {
			return err
		}
	}
	return each(func(q movedQueue) error {
		starts, jobs := q.startsWithin(p.starts[q.Topic].at, p.ends[q.Topic].at)
		p.addQueue(q, jobs)
		if p.DryRun {
			return nil
		}
		return p.target.placeQueue(ctx, q.Queue, starts)
	})
}

// checkQueue returns why a queue cannot be created here as it is at the source.
func (p *promotion) checkQueue(ctx context.Context, q movedQueue) error {
	configs := q.source.Configs
	dead := configs[setting.DeadLetters]
	switch to := configs[setting.DeadLettersTo]; {
	case q.Group == "":
		return errors.New("you may not describe its group, so it would be left behind")
	case to == setting.ToRouter, configs[setting.Name] != "" && !p.Force: // without its exchange it would drop its dead letters
		return p.needQueue(ctx, q.Queue, "it belongs to AMQP or SQS, and is not declared here: apply the source's export first, or let its program declare it")
	case to == setting.ToQueue && !slices.Contains(p.names, dead) && p.needQueue(ctx, admin.Queue{Topic: dead}, "") != nil:
		return p.needQueue(ctx, q.Queue, "its dead letters go to the queue "+dead+", which is not here: promote that too, or create it")
	}
	return nil
}

// needQueue returns an error with a text unless a queue exists here. Without a group, any queue of the topic counts.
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

func (p *promotion) addQueue(q movedQueue, jobs int64) {
	result := p.results[q.Topic]
	configs := q.source.Configs
	moved := PromotedQueue{Group: q.Group, Jobs: jobs, Paused: setting.Of(setting.Paused).On(configs)}
	if q.source.Unfinished >= 0 && result.Missing == 0 && result.SeenAgo == nil {
		moved.Again = new(max(0, jobs-q.source.Unfinished))
	}
	result.Queues = append(result.Queues, moved)
	if setting.Of(setting.DedupWindow).On(configs) {
		result.Notes = append(result.Notes, "its deduplication does not know the ids of the jobs that were finished at the source")
	}
	dead := configs[setting.DeadLetters]
	switch isMirror, copied := p.others[dead]; {
	case dead == "", configs[setting.DeadLettersTo] == setting.ToRouter, slices.Contains(p.names, dead):
	case isMirror:
		result.Notes = append(result.Notes, fmt.Sprintf("its dead letters go to %s, and wait for as long as that is a mirror", dead))
	case !copied:
		result.Notes = append(result.Notes, fmt.Sprintf("its dead letters in %s stay at the source, because that topic is not mirrored", dead))
	}
}
