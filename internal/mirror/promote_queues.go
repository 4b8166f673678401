package mirror

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// queuesOf returns a topic's queues as just read from the source, falling back to the last stored report.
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

// movedQueues returns the queues of the topics that are still part of the promotion.
func (p *promotion) movedQueues() (queues []movedQueue) {
	for _, name := range p.names {
		for _, q := range p.queuesOf(name) {
			queues = append(queues, movedQueue{admin.Queue{Topic: name, Group: q.Group}, q})
		}
	}
	return queues
}

// eachQueue runs a step for each queue. A failure stops the promotion, or with Force leaves out the queue's topic.
func (p *promotion) eachQueue(step func(movedQueue) error) error {
	for _, q := range p.movedQueues() {
		if err := step(q); err != nil {
			if err := p.skipOrAbort(q.Topic, fmt.Errorf("%s: %w", q.Queue, err)); err != nil {
				return err
			}
		}
	}
	return nil
}

// moveQueues sets the queues' positions while their topics are still mirrors, so that no queue delivers from the wrong
// position and retention removes no job in the meantime.
func (p *promotion) moveQueues(ctx context.Context) error {
	return p.eachQueue(func(q movedQueue) error {
		states, warning, err := p.statesOf(ctx, q)
		if err != nil {
			return err
		}
		var starts []int64
		var jobs int64
		for number, state := range states {
			start := p.starts[q.Topic].of(number)
			end := p.ends[q.Topic].of(number)
			at := topicPartition{q.Topic, int32(number)}
			leader := p.target.layout.Load().leaderOf(q.Topic, p.mirrors[q.Topic].ID, at.partition)
			if interrupted, _ := p.endsWithGap(ctx, leader.node, at, end); interrupted { // the error is ignored, because it affects only the reported job count
				end -= gapOffsets
			}
			starts = append(starts, min(max(state.FirstOpen(), start), end))
			jobs += state.CountOpen(start, end)
		}
		p.addQueue(q, jobs)
		if warning != "" && jobs > 0 {
			p.note(q.Topic, "%s: %s", q.Queue, warning)
		}
		if p.DryRun {
			return nil
		}
		return p.target.placeQueue(ctx, q.Queue, starts)
	})
}

// statesOf returns the state with which a queue continues in each partition, and a warning if a state is only a start
// offset.
func (p *promotion) statesOf(ctx context.Context, q movedQueue) (_ []*share.Stored, warning string, _ error) {
	topic := p.mirrors[q.Topic].ID
	copies := make([]*remoteState, len(p.ends[q.Topic].at))
	for number := range copies {
		copies[number] = newRemoteState(topic, q.Group, int32(number))
	}
	p.target.readStates(ctx, copies, true)
	synced := p.syncer.copies[queueID{topic, q.Group}]
	states := make([]*share.Stored, len(copies))
	warning = p.groups.Load().startsWarningOf(q.Queue, &p.mirrors[q.Topic].Progress)
	for number, c := range copies {
		states[number] = c.state
		switch {
		case unlessOnlyStarts(c.err) != nil:
			return nil, "", fmt.Errorf("read its copied state: %w", c.err)
		case p.DryRun && synced != nil && number < len(synced.partitions) && synced.partitions[number].advanced:
			states[number] = synced.partitions[number].settled // a dry run has not stored it
		case c.version == 0:
			c.state.FinishBelow(topicOffsets{at: q.source.Starts}.of(number))
			warning = cmp.Or(warning, onlyStartsText+" (no mirror has stored its job states)")
		}
	}
	return states, warning, nil
}

func (p *promotion) addQueue(q movedQueue, jobs int64) {
	result := p.results[q.Topic]
	configs := q.source.Configs
	moved := PromotedQueue{Group: q.Group, Jobs: jobs, Paused: p.isPaused(q)}
	if p.groups.Load() != nil && q.source.Unfinished >= 0 && result.Missing == 0 && result.SeenAgo == nil {
		moved.Again = new(max(0, jobs-q.source.Unfinished))
	}
	result.Queues = append(result.Queues, moved)
	synced := p.syncer.copies[queueID{p.mirrors[q.Topic].ID, q.Group}]
	if synced != nil && synced.hasOnlyStarts() && setting.Of(setting.DedupWindow).On(configs) {
		result.Notes = append(result.Notes, "its deduplication does not know the ids of the jobs that were finished at the source")
	}
	if results := resultsTopicOf(q.Topic, q.source); results != "" && !slices.Contains(p.names, results) {
		if _, copied := p.others[results]; !copied {
			result.Notes = append(result.Notes, "the results of its finished jobs stay at the source, because "+results+" is not mirrored")
		}
	}
	dead := configs[setting.DeadLetters]
	switch isMirror, copied := p.others[dead]; {
	case dead == "", configs[setting.DeadLettersTo] == setting.ToRouter, slices.Contains(p.names, dead):
	case isMirror:
		result.Notes = append(result.Notes, fmt.Sprintf("its dead letters go to %s, and wait for as long as that is a mirror", dead))
	case !copied:
		result.Notes = append(result.Notes, fmt.Sprintf("its dead letters in %s stay at the source, because that topic is not mirrored; their jobs may run again here", dead))
	}
}
