package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/mirror/mirrorwire"
	"github.com/fanfold/fanfold/internal/wait"
)

// Reversal lists what Reverse would replace.
type Reversal struct {
	Topics []Original `json:"topics"`
	// Notes lists what the operator still has to decide.
	Notes []string `json:"notes"`
}

// Original is a topic of the target whose copy was promoted in the source.
type Original struct {
	Topic string `json:"topic"`
	// Uncopied lists the offsets that the copy never received.
	Uncopied []OffsetRange `json:"uncopied"`
	// Deleted is true once Reverse has deleted the topic.
	Deleted bool `json:"deleted"`

	id mirrorwire.ID
	// ends holds the end offsets from which Uncopied was computed.
	ends []int64
}

// OffsetRange is a range of offsets in one partition. It ends before To.
type OffsetRange struct {
	Partition int32 `json:"partition"`
	From      int64 `json:"from"`
	To        int64 `json:"to"`
}

// UncopiedOffsets returns an upper bound on the number of records that the copy never received.
func (o *Original) UncopiedOffsets() (n int64) {
	for _, r := range o.Uncopied {
		n += r.To - r.From
	}
	return n
}

// PlanReversal finds the chosen topics of the target that promoted copies in the source have superseded. It changes
// nothing, and fails if one of those topics could not be saved or copied back.
func (m *Mirror) PlanReversal(ctx context.Context) (*Reversal, error) {
	if err := m.checkChoice(); err != nil {
		return nil, err
	}
	theirs, sourceErr := m.source.mirrorsByName(ctx)
	ours, targetErr := m.target.mirrorsByName(ctx)
	if err := cmp.Or(sourceErr, targetErr); err != nil {
		return nil, err
	}
	target := m.target.layout.Load()
	r := &Reversal{Topics: []Original{}, Notes: []string{}}
	var kept, restored []string
	for _, name := range m.chosen(target) {
		switch own, copied := ours[name], theirs[name]; {
		case own != nil && !own.Promoted(): // it is a mirror already
		case !supersedes(copied, target.topics[name].id, own):
			kept = append(kept, name)
		default:
			o, err := m.planOriginal(ctx, copied)
			if err != nil {
				return nil, fmt.Errorf("topic %s: %w; nothing was changed, so try again or skip the topic with --exclude", name, err)
			}
			r.Topics = append(r.Topics, o)
			if copied.Source.Cluster != target.id {
				restored = append(restored, name)
			}
		}
	}
	if len(kept) > 0 {
		r.Notes = append(r.Notes, "these topics are kept with their pushes and schedules, because the source has no promoted copy of them: "+SomeOf(kept))
	}
	if len(restored) > 0 {
		r.Notes = append(r.Notes, "this cluster was restored, so any records that it has accepted since then may reuse copied offsets, and are not saved: "+SomeOf(restored))
	}
	if len(r.Topics) > 0 {
		r.Notes = append(r.Notes, m.divergedDefinitions(ctx)...)
	}
	return r, nil
}

func (c *cluster) mirrorsByName(ctx context.Context) (map[string]*mirrorwire.Mirror, error) {
	states, _, err := admin.ListMirrors(ctx, c.Client, "")
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.title, err)
	}
	byName := make(map[string]*mirrorwire.Mirror, len(states))
	for i := range states {
		byName[states[i].Topic] = &states[i]
	}
	return byName, nil
}

// supersedes reports whether a source topic is the promoted copy of the target's topic with the given id. copied and
// own are the mirror states of the two topics, or nil.
func supersedes(copied *mirrorwire.Mirror, id mirrorwire.ID, own *mirrorwire.Mirror) bool {
	if copied == nil || !copied.Promoted() || copied.Source.Topic != id {
		return false
	}
	// An empty topic keeps its id when it is mirrored back. Each topic is then a promoted copy of the other, and the
	// later copy is the one that descends from itself.
	isMutual := own != nil && own.Source.Topic == copied.ID
	return !isMutual || len(copied.SourceAncestry) > 0 && copied.SourceAncestry[0].Topic == copied.ID
}

func (m *Mirror) planOriginal(ctx context.Context, copied *mirrorwire.Mirror) (Original, error) {
	name := copied.Topic
	starts := m.target.offsets(ctx, logStart, []string{name})[name]
	ends := m.target.offsets(ctx, highWatermark, []string{name})[name]
	stable := m.target.offsets(ctx, stableEnd, []string{name})[name]
	if err := cmp.Or(starts.err, ends.err, stable.err, m.checkReadable(ctx, name)); err != nil {
		return Original{}, err
	}
	o := Original{Topic: name, Uncopied: []OffsetRange{}, id: copied.Source.Topic, ends: ends.at}
	for number, end := range ends.at {
		if stable.of(number) < end {
			return Original{}, fmt.Errorf("partition %d has an open transaction, which hides later records until it ends or times out", number)
		}
		if from := max(starts.of(number), topicOffsets{at: copied.PromotedAt}.of(number)); from < end {
			o.Uncopied = append(o.Uncopied, OffsetRange{Partition: int32(number), From: from, To: end})
		}
	}
	return o, nil
}

// checkReadable returns an error unless all partitions of a source topic have leaders, and the user may read the topic.
func (m *Mirror) checkReadable(ctx context.Context, name string) error {
	ends := m.source.offsets(ctx, highWatermark, []string{name})[name]
	if ends.err != nil {
		return ends.err
	}
	_, err := m.source.fetchOne(ctx, m.source.layout.Load().topics[name].leaders[0].node, topicPartition{name, 0}, ends.at[0])
	return err
}

// Reverse replaces the planned topics with empty mirrors of the source. It first calls save for each topic that has
// uncopied records, and keeps the topic if that fails. One topic's failure does not stop the others. Reverse may be
// repeated with a new plan.
func (m *Mirror) Reverse(ctx context.Context, r *Reversal, save func(*Original) error) error {
	var errs []error
	var deleted []string
	for i := range r.Topics {
		o := &r.Topics[i]
		if err := m.deleteOriginal(ctx, o, save); err != nil {
			errs = append(errs, fmt.Errorf("topic %s is not replaced: %w", o.Topic, err))
			continue
		}
		o.Deleted = true
		deleted = append(deleted, o.Topic)
	}
	if len(deleted) > 0 {
		errs = append(errs, m.createMirrors(ctx, deleted))
	}
	return errors.Join(errs...)
}

func (m *Mirror) deleteOriginal(ctx context.Context, o *Original, save func(*Original) error) error {
	if len(o.Uncopied) > 0 {
		if err := save(o); err != nil {
			return fmt.Errorf("save its uncopied records: %w", err)
		}
	}
	if err := m.target.refresh(ctx); err != nil { // leaders may have moved, and partitions may have been added
		return err
	}
	ends := m.target.offsets(ctx, highWatermark, []string{o.Topic})[o.Topic]
	if ends.err != nil {
		return ends.err
	}
	if !slices.Equal(ends.at, o.ends) {
		return errors.New("it still receives records in this cluster; stop its producers and schedules, and try again")
	}
	ctx, cancel := context.WithTimeout(ctx, m.target.Timeout())
	defer cancel()
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.Topics = []kmsg.DeleteTopicsRequestTopic{{TopicID: o.id}} // the name may mean another topic by now
	resp, err := req.RequestWith(ctx, m.target)
	if err != nil {
		return m.target.explain(ctx, err)
	}
	if len(resp.Topics) != 1 {
		return errors.New("it is missing from the broker's response")
	}
	return m.target.responseError(resp.Topics[0].ErrorCode, resp.Topics[0].ErrorMessage, "delete topic "+o.Topic)
}

// createMirrors creates the mirrors of deleted topics at once, so that a forgotten producer is rejected instead of
// recreating its topic. It retries, because a node may not have applied the deletions yet.
func (m *Mirror) createMirrors(ctx context.Context, names []string) error {
	ctx, cancel := context.WithTimeout(ctx, m.target.Timeout())
	defer cancel()
	cfg := m.cfg
	cfg.Topics = Choice{Include: names}
	cfg.Note = nil
	for {
		err := followOnce(ctx, cfg)
		if err == nil {
			return nil
		}
		if !wait.For(ctx, roundPause) {
			return fmt.Errorf("some deleted topics are not mirrors yet, and fanfold mirror run will try to create them: %w", err)
		}
	}
}

// followOnce returns an error unless all topics that cfg names are mirrors afterwards.
func followOnce(ctx context.Context, cfg Config) error {
	m, err := New(ctx, cfg)
	if err != nil {
		return err
	}
	if err := m.follow(ctx, false); err != nil {
		return err
	}
	f := m.topics.Load()
	for _, name := range cfg.Topics.Include {
		if state := f.mirrors[name]; state == nil || state.Promoted() {
			return fmt.Errorf("topic %s: %w", name, cmp.Or(f.rejected[name], errors.New("its deletion has not reached all nodes")))
		}
	}
	return nil
}
