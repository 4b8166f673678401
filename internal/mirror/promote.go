package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/text/units"
)

// PromoteOptions says how mirrors are promoted.
type PromoteOptions struct {
	// Quiet is how long the source must go without a new record before the promotion proceeds.
	Quiet time.Duration
	// Force promotes what is there, whatever the checks say. Config.Source may then be nil. Otherwise a third of its
	// timeout limits all checks together.
	Force  bool
	DryRun bool
}

// Promoted is a topic that is no longer a mirror.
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

	// NeverSeen is true if the source's offsets were never read, so that Missing is unknown. NeverComplete is true if the
	// copy is not known to have caught up. SeenAgo and Behind, respectively, are then the mirror's age.
	NeverSeen     bool `json:"source_never_seen,omitempty"`
	NeverComplete bool `json:"never_complete,omitempty"`
	// Overruled is true if Force has overruled a check. Notes says which.
	Overruled bool `json:"-"`
}

// PromotedQueue is a queue that has moved with its topic.
type PromotedQueue struct {
	Group string `json:"group"`
	// Jobs counts the offsets that are unfinished in the copied state. Again says how many of them were finished at the source,
	// if that is known.
	Jobs   int64  `json:"jobs"`
	Again  *int64 `json:"finished_at_source"`
	Paused bool   `json:"paused,omitempty"`
}

// Promotable returns the chosen mirrors that are not yet promoted, plus the mirrored dead-letter and results topics that
// only they use, because their queues have to write to those. Skipped topics are reported through note.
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
		for _, left := range m.Progress.Left {
			if choice.Has(left.Topic) {
				note("%s: is not mirrored, so it is not promoted: %s", left.Topic, left.Why)
			}
		}
		for _, q := range m.Progress.Queues {
			if results := resultsTopicOf(m.Topic, q); results != "" {
				senders[results] = append(senders[results], m.Topic)
			}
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

	// sourceEnds holds the source's end offsets. It is nil if the source was not contacted.
	sourceEnds map[string]topicOffsets
	// export holds the definitions that the checks have read from the source, or nil. exportErr is the error of that read.
	export    *apply.Definitions
	exportErr error
	// timedOut is true if a forced promotion has stopped waiting for the source.
	timedOut bool
	// starts and ends hold the start and end offsets of the copies.
	starts, ends map[string]topicOffsets

	// others has an entry for every current or former mirror at the target. The value is true if the topic is still a
	// mirror.
	others map[string]bool
	// skipErrors explains what a forced promotion had to skip.
	skipErrors []error

	// ticks holds mirrorwire.Promote.Ticks for each topic.
	ticks map[string]map[string]int64

	adopted adopted
	// deleted lists the queues on the promoted topics that the source has deleted.
	deleted []admin.Queue
}

// Promote turns mirrors into ordinary topics and moves their queues. It ignores cfg.Topics. Up to mirrorwire.MaxTopics
// topics are promoted atomically. Topics in the result have been promoted even if an error is also returned.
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
	p.promoting = true
	if err := p.target.refresh(ctx); err != nil {
		return nil, err
	}
	if err := p.readCopies(ctx); err != nil {
		return nil, err
	}
	if err := p.checkRights(ctx); err != nil {
		return nil, err
	}
	if cfg.Source != nil {
		if err := p.checkSource(ctx); err != nil {
			return nil, err
		}
	}
	if !p.DryRun {
		p.cfg.Note("promoting %s with %s", units.Plural(int64(len(p.names)), "topic"), units.Plural(int64(len(p.movedQueues())), "queue"))
	}
	for _, step := range []func(context.Context) error{p.readCopies, p.describe, p.checkTTLs, p.applyDefinitions, p.prepareQueues, p.markDeletedQueues, p.moveQueues, p.carryTicks, p.leaveGaps} {
		if err := step(ctx); err != nil {
			return nil, err
		}
	}
	done, err := p.call(ctx, p.names, p.DryRun)
	if !p.DryRun {
		p.finishGaps(ctx, p.names[:done])
	}
	if err == nil && p.Force && !p.DryRun && p.sourceEnds != nil && !p.timedOut {
		p.measureAgain(ctx)
	}
	results := make([]Promoted, done)
	for i := range results {
		results[i] = *p.results[p.names[i]]
	}
	if err == nil && !p.Force && !p.DryRun {
		err = p.checkAgain(ctx)
	}
	return results, errors.Join(append(p.skipErrors, err)...)
}

// skipOrAbort returns an error that aborts the promotion. With Force it skips the topic and returns nil, so that one
// topic cannot block a failover.
func (p *promotion) skipOrAbort(name string, err error) error {
	if !p.Force {
		return fmt.Errorf("%w; nothing is promoted", err)
	}
	if i := slices.Index(p.names, name); i >= 0 {
		p.names = slices.Concat(p.names[:i], p.names[i+1:])
		p.skipErrors = append(p.skipErrors, fmt.Errorf("%s is not promoted: %w", name, err))
	}
	return nil
}

// checkRights checks the user's permissions with a dry run, before anything is changed.
func (p *promotion) checkRights(ctx context.Context) error {
	_, err := p.call(ctx, p.names, true)
	if !p.Force || !errors.Is(err, kerr.TopicAuthorizationFailed) {
		return err
	}
	for _, name := range p.names {
		if _, err := p.call(ctx, []string{name}, true); err != nil {
			_ = p.skipOrAbort(name, err) // with Force, this never returns an error
		}
	}
	return nil
}

// readCopies asks where the copies start and end.
func (p *promotion) readCopies(ctx context.Context) error {
	isMoving := func(name string) bool { return leaderHasMoved(p.starts[name].err) || leaderHasMoved(p.ends[name].err) }
	err := p.target.followLeaders(ctx, func() bool {
		p.starts = p.target.offsets(ctx, logStart, p.names)
		p.ends = p.target.offsets(ctx, highWatermark, p.names)
		return slices.ContainsFunc(p.names, isMoving)
	})
	if err != nil {
		return err
	}
	for _, name := range p.names {
		if err := cmp.Or(p.ends[name].err, p.starts[name].err); err != nil {
			if !p.Force {
				return fmt.Errorf("%s: %w", name, err)
			}
			_ = p.skipOrAbort(name, err) // with Force, this never returns an error
		}
	}
	return nil
}

// call promotes the named topics in order, and returns how many it has promoted.
func (p *promotion) call(ctx context.Context, names []string, dryRun bool) (done int, _ error) {
	for some := range slices.Chunk(names, mirrorwire.MaxTopics) {
		call := mirrorwire.Call{DryRun: dryRun}
		for _, name := range some {
			call.Promote = append(call.Promote, mirrorwire.Promote{ID: p.mirrors[name].ID, Ends: p.ends[name].at, Complete: p.results[name].Behind == nil, Ticks: p.ticks[name]})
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
	p.others = map[string]bool{}
	// problems maps each problem to the topics that have it.
	problems := map[string][]string{}
	for i := range all {
		state := &all[i]
		p.others[state.Topic] = !state.Promoted()
		result := p.results[state.Topic]
		if result == nil {
			continue
		}
		result.Ends = p.ends[state.Topic].at
		source, asked := p.sourceEnds[state.Topic]
		result.Missing = p.countMissing(state)
		if !asked || source.err != nil {
			result.SeenAgo = new(now - max(state.SeenMillis, state.CreatedMillis))
			result.NeverSeen = state.SeenMillis == 0
			for _, problem := range state.Progress.Problems {
				problems[problem] = append(problems[problem], state.Topic)
			}
		}
		if result.SeenAgo != nil || result.Missing > 0 {
			result.Behind = new(state.Behind(now).Milliseconds())
			result.NeverComplete = state.CompleteMillis == 0
		}
	}
	for _, problem := range slices.Sorted(maps.Keys(problems)) {
		p.cfg.Note("%s: the mirror last reported: %s", SomeOf(problems[problem]), problem)
	}
	return nil
}

// countMissing returns how many records of the source a copy lacks. It sends no request.
func (p *promotion) countMissing(state *mirrorwire.Mirror) int64 {
	ends := merged(p.sourceEnds[state.Topic], state.Progress.Ends)
	missing := p.source.knownGaps(state.Topic).countBetween(p.ends[state.Topic].at, ends)
	if missing < gapOffsets {
		return missing
	}
	// A lost source cannot show its gaps, but the reported lag excludes them.
	return min(missing, state.Progress.Lag+lagOf(ends, state.Progress.Ends))
}

// measureAgain recounts the missing offsets, because both an active source and its copy may have grown since the first
// count.
func (p *promotion) measureAgain(ctx context.Context) {
	here := p.target.offsets(ctx, highWatermark, p.names)
	there := p.source.offsets(ctx, highWatermark, p.names)
	for _, name := range p.names {
		result := p.results[name]
		if there[name].err != nil || here[name].err != nil || lagOf(there[name].at, p.sourceEnds[name].at) == 0 {
			continue
		}
		if !p.needsGap(name) { // otherwise the copy ends where its gap begins
			result.Ends = here[name].at
		}
		result.Missing = p.source.knownGaps(name).countBetween(result.Ends, there[name].at)
		result.Behind = cmp.Or(result.Behind, new(int64(0)))
		result.Notes = append(result.Notes, "the source still gets records, and they are not copied: stop its producers")
	}
}

// checkAgain looks for records that the source got between the last check and the promotion.
func (p *promotion) checkAgain(ctx context.Context) error {
	ends := p.source.offsets(ctx, highWatermark, p.names)
	for _, name := range slices.Sorted(maps.Keys(ends)) {
		if lateWrites := lagOf(ends[name].at, p.ends[name].at); lateWrites > 0 {
			return fmt.Errorf("%s is promoted, but %s", name, lateWritesWarning(lateWrites))
		}
	}
	return nil
}
