package mirror

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/mirror/mirrorwire"
	"github.com/fanfold/fanfold/internal/queue/setting"
)

// PromoteOptions says how mirrors are promoted.
type PromoteOptions struct {
	// Quiet is for how long the source must get no record.
	Quiet time.Duration
	// Force promotes what is there, whatever the checks say. Config.Source may then be nil.
	Force  bool
	DryRun bool
}

// Promoted is a topic that is no mirror any more.
type Promoted struct {
	Topic string  `json:"topic"`
	Ends  []int64 `json:"end_offsets"`
	// Missing counts the offsets of the source that the topic has not got. Without the source it is as of SeenAgo.
	Missing int64  `json:"missing"`
	SeenAgo *int64 `json:"source_seen_ago_ms,omitempty"`
	// Behind is how long before the promotion the copy was last known to be complete, if it is not known to be so now.
	Behind *int64          `json:"behind_ms,omitempty"`
	Queues []PromotedQueue `json:"queues"`
	Notes  []string        `json:"notes"`
}

// PromotedQueue is a queue that has moved with its topic.
type PromotedQueue struct {
	Group string `json:"group"`
	// Jobs counts the offsets from the oldest unfinished job on. Again says how many of them were finished at the source,
	// if that is known.
	Jobs   int64  `json:"jobs"`
	Again  *int64 `json:"finished_at_source"`
	Paused bool   `json:"paused,omitempty"`
}

// Promotable returns the chosen mirrors that are not promoted yet, with the mirrors that get their dead letters and nobody
// else's. A queue could not give up a job without them. note is told of the others.
func Promotable(ctx context.Context, target *admin.Client, choice Choice, note func(string, ...any)) ([]mirrorwire.Mirror, error) {
	all, _, err := admin.ListMirrors(ctx, target, "")
	if err != nil {
		return nil, err
	}
	for _, name := range choice.Include {
		if !slices.ContainsFunc(all, func(m mirrorwire.Mirror) bool { return Choice{Include: []string{name}}.Has(m.Topic) }) {
			return nil, fmt.Errorf("there is no mirror %q, or you may not describe it; see: fanfold mirror status", name)
		}
	}
	chosen := map[string]bool{}
	senders := map[string][]string{}
	for i := range all {
		m := &all[i]
		if chosen[m.Topic] = choice.Has(m.Topic) && !m.Promoted(); choice.Has(m.Topic) && m.Promoted() {
			note("%s: was promoted before", m.Topic)
		}
		for _, q := range m.Progress.Queues {
			if dead := q.Configs[setting.DeadLetters]; dead != "" && q.Configs[setting.DeadLettersTo] != setting.ToQueue {
				senders[dead] = append(senders[dead], m.Topic)
			}
		}
	}
	for i := range all {
		from := senders[all[i].Topic]
		if len(from) > 0 && !all[i].Promoted() && !slices.ContainsFunc(from, func(topic string) bool { return !chosen[topic] }) {
			chosen[all[i].Topic] = true
		}
	}
	return slices.DeleteFunc(all, func(m mirrorwire.Mirror) bool { return !chosen[m.Topic] }), nil
}

// promotion is one call of Promote.
type promotion struct {
	*Mirror
	PromoteOptions
	names   []string
	mirrors map[string]*mirrorwire.Mirror
	results map[string]*Promoted

	sourceEnds   map[string]topicOffsets // nil: the source was not asked
	starts, ends map[string]topicOffsets // of the copies
}

// Promote makes mirrors ordinary topics, and moves their queues. cfg.Topics does not count. It promotes all of them in one
// step, for up to mirrorwire.MaxTopics. If an error comes with a result, they are promoted.
func Promote(ctx context.Context, cfg Config, mirrors []mirrorwire.Mirror, opts PromoteOptions) ([]Promoted, error) {
	p := &promotion{PromoteOptions: opts, mirrors: map[string]*mirrorwire.Mirror{}, results: map[string]*Promoted{}}
	for i := range mirrors {
		name := mirrors[i].Topic
		p.names = append(p.names, name)
		p.mirrors[name] = &mirrors[i]
		p.results[name] = &Promoted{Topic: name, Queues: []PromotedQueue{}, Notes: admin.MirrorLosses(&mirrors[i].State)}
	}
	cfg.Topics = Choice{Include: p.names}
	p.Mirror = newMirror(cfg)
	if err := p.target.refresh(ctx); err != nil {
		return nil, err
	}
	if err := p.readCopies(ctx); err != nil {
		return nil, err
	}
	if _, err := p.call(ctx, true); err != nil { // before anything is changed, because it checks the rights
		return nil, err
	}
	if cfg.Source != nil {
		if err := p.checkSource(ctx); err != nil {
			return nil, err
		}
	}
	for _, step := range []func(context.Context) error{p.readCopies, p.describe, p.moveQueues} {
		if err := step(ctx); err != nil {
			return nil, err
		}
	}
	done, err := p.call(ctx, p.DryRun)
	results := make([]Promoted, done)
	for i := range results {
		results[i] = *p.results[p.names[i]]
	}
	if err == nil && !p.Force && !p.DryRun {
		err = p.checkAgain(ctx)
	}
	return results, err
}

// readCopies asks where the copies start and end.
func (p *promotion) readCopies(ctx context.Context) error {
	p.starts = p.target.offsets(ctx, logStart, p.names)
	p.ends = p.target.offsets(ctx, highWatermark, p.names)
	for _, name := range p.names {
		if err := cmp.Or(p.ends[name].err, p.starts[name].err); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return nil
}

// call promotes the topics, and returns how many of the first it has promoted.
func (p *promotion) call(ctx context.Context, dryRun bool) (done int, _ error) {
	for some := range slices.Chunk(p.names, mirrorwire.MaxTopics) {
		call := mirrorwire.Call{DryRun: dryRun}
		for _, name := range some {
			call.Promote = append(call.Promote, mirrorwire.Promote{ID: p.mirrors[name].ID, Ends: p.ends[name].at})
		}
		if _, err := p.target.CallMirrors(ctx, call); err != nil {
			return done, err
		}
		done += len(some)
	}
	return done, nil
}

// describe says what each topic lacks, and what becomes of its groups.
func (p *promotion) describe(ctx context.Context) error {
	all, now, err := admin.ListMirrors(ctx, p.target.Client, "")
	if err != nil {
		return err
	}
	for i := range all {
		state := &all[i]
		result := p.results[state.Topic]
		if result == nil {
			continue
		}
		result.Ends = p.ends[state.Topic].at
		source, asked := p.sourceEnds[state.Topic]
		result.Missing = lagOf(merged(source, state.Progress.Ends), result.Ends)
		if !asked || source.err != nil {
			result.SeenAgo = new(now - max(state.SeenMillis, state.CreatedMillis))
		}
		if result.SeenAgo != nil || result.Missing > 0 {
			result.Behind = new(state.Behind(now).Milliseconds())
		}
	}
	return nil
}

// queuesOf returns the queues of a topic: as the source has just told them, or else as the last report has them.
func (p *promotion) queuesOf(topic string) []mirrorwire.Queue {
	r := p.groups.Load()
	if r == nil {
		return p.mirrors[topic].Progress.Queues
	}
	if r.failure != nil || !r.topics[topic] || len(r.hidden) > 0 {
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
			if q.Group == "" {
				return fmt.Errorf("%s: it has a queue whose group you may not describe, and which would be left behind", name)
			}
			queues = append(queues, movedQueue{admin.Queue{Topic: name, Group: q.Group}, q})
		}
	}
	if !p.DryRun {
		if err := p.target.createQueues(ctx, queues); err != nil {
			return fmt.Errorf("%w; nothing is promoted. If you create the queue here yourself, it keeps your settings", err)
		}
	}
	for _, q := range queues {
		starts, jobs := q.startsWithin(p.starts[q.Topic].at, p.ends[q.Topic].at)
		if !p.DryRun {
			if err := p.target.placeQueue(ctx, q.Queue, starts); err != nil {
				return fmt.Errorf("%s: %w; nothing is promoted", q.Queue, err)
			}
		}
		p.addQueue(q, jobs)
	}
	return nil
}

func (p *promotion) addQueue(q movedQueue, jobs int64) {
	result := p.results[q.Topic]
	moved := PromotedQueue{Group: q.Group, Jobs: jobs, Paused: setting.Of(setting.Paused).On(q.source.Configs)}
	if q.source.Unfinished >= 0 && result.Missing == 0 && result.SeenAgo == nil {
		moved.Again = new(max(0, jobs-q.source.Unfinished))
	}
	result.Queues = append(result.Queues, moved)
	if dead := q.source.Configs[setting.DeadLetters]; dead != "" && p.results[dead] == nil {
		result.Notes = append(result.Notes, fmt.Sprintf("its dead letters go to %s, and wait for as long as that is a mirror", dead))
	}
}

// checkAgain looks for records that the source got between the last check and the promotion.
func (p *promotion) checkAgain(ctx context.Context) error {
	ends := p.source.offsets(ctx, highWatermark, p.names)
	for _, name := range slices.Sorted(maps.Keys(ends)) {
		if stray := lagOf(ends[name].at, p.ends[name].at); stray > 0 {
			return fmt.Errorf("%s is promoted, but %s", name, strayText(stray))
		}
	}
	return nil
}
