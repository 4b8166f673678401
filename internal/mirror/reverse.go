package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/wait"
)

// Reversal lists what Reverse would replace.
type Reversal struct {
	// Brokers holds the addresses of the cluster whose topics are deleted.
	Brokers []string   `json:"brokers"`
	Topics  []Original `json:"topics"`
	// Kept lists the chosen topics of which the source has no promoted copy.
	Kept []string `json:"kept"`
	// InUse lists the signs that the cluster is still in use, which prevent the reversal.
	InUse []string `json:"in_use"`
	// Notes lists what the operator still has to decide.
	Notes []string `json:"notes"`

	// leftovers records the surviving definitions, so that the next promotion replaces them with the source's.
	leftovers []mirrorwire.Applied
}

// Original is a topic of the target whose copy was promoted in the source.
type Original struct {
	Topic string `json:"topic"`
	// Uncopied lists the offsets that the copy never received.
	Uncopied []OffsetRange `json:"uncopied"`
	// UncopiedOffsets is an upper bound on the number of records in Uncopied.
	UncopiedOffsets int64 `json:"uncopied_offsets"`
	// Unfinished counts the unfinished jobs of the topic's queues in the target.
	Unfinished int64 `json:"unfinished_jobs"`
	// Missing lists the topic's definitions that the source lacks, and Definitions holds their export. The first topic
	// also gets the definitions that belong to no topic, such as policies.
	Missing     []string          `json:"missing_definitions,omitempty"`
	Definitions apply.Definitions `json:"-"`
	// Deleted is true once this reversal or an interrupted one has deleted the topic.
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

// NeedsSaving reports whether deleting the topic would lose records or definitions.
func (o *Original) NeedsSaving() bool { return len(o.Uncopied)+len(o.Missing) > 0 }

// original returns a planned topic, or nil.
func (r *Reversal) original(topic string) *Original {
	for i := range r.Topics {
		if r.Topics[i].Topic == topic {
			return &r.Topics[i]
		}
	}
	return nil
}

// CheckUnused returns an error if the target may be in use. The topics alone cannot show that, because a rehearsal
// leaves the same promoted copies as a failover.
func (r *Reversal) CheckUnused() error {
	if len(r.InUse) == 0 {
		return nil
	}
	return fmt.Errorf("the cluster at %s may be in use, so its topics are not deleted: %s. Only if your applications have left it, stop its workers and run: fanfold cluster hold",
		strings.Join(r.Brokers, ","), strings.Join(r.InUse, "; "))
}

// PlanReversal finds the chosen topics of the target that promoted copies in the source have superseded. It changes
// nothing, and fails if one of those topics could not be saved or copied back.
func (m *Mirror) PlanReversal(ctx context.Context) (*Reversal, error) {
	if err := m.checkChoice(); err != nil {
		return nil, err
	}
	theirs, sourceErr := m.source.mirrorsByName(ctx)
	ours, targetErr := m.target.mirrorsByName(ctx)
	m.source.names = nil // the plan may include topics that were not named
	m.target.names = nil
	if err := cmp.Or(sourceErr, targetErr, m.source.refresh(ctx), m.target.refresh(ctx)); err != nil {
		return nil, err
	}
	target := m.target.layout.Load()
	// A promoted copy without an original is the result of an interrupted reversal.
	maps.DeleteFunc(theirs, func(name string, copied *mirrorwire.Mirror) bool {
		t := target.topics[name]
		return !copied.Promoted() || t != nil && !supersedes(copied, t.id, ours[name])
	})
	r := &Reversal{Topics: []Original{}, Kept: []string{}, InUse: []string{}, Notes: []string{}}
	r.Brokers, _ = m.target.OptValue(kgo.SeedBrokers).([]string)
	for _, name := range m.chosen(target) {
		if own := ours[name]; theirs[name] == nil && (own == nil || own.Promoted()) {
			r.Kept = append(r.Kept, name)
		}
	}
	names, err := m.chosenCopies(ctx, theirs)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		o, err := m.planOriginal(ctx, theirs[name])
		if err != nil {
			return nil, fmt.Errorf("topic %s: %w; nothing was changed, so try again or skip the topic with --exclude", name, err)
		}
		r.Topics = append(r.Topics, o)
	}
	if len(r.Topics) == 0 {
		return r, nil
	}
	if err := m.planDefinitions(ctx, r, len(r.Topics) == len(theirs)); err != nil {
		return nil, fmt.Errorf("nothing was changed, because the definitions of the clusters cannot be compared: %w", err)
	}
	return r, m.findUse(ctx, r)
}

// chosenCopies returns the names of the chosen copies, and of the dead-letter and results topics that only they use.
func (m *Mirror) chosenCopies(ctx context.Context, copies map[string]*mirrorwire.Mirror) ([]string, error) {
	queues, err := m.source.findQueues(ctx, queuewire.Details{Configs: true})
	if err != nil {
		return nil, err
	}
	usedByChosen := map[string]bool{}
	usedByOthers := map[string]bool{}
	for i := range queues {
		q := &queues[i]
		for _, used := range []string{q.AllConfigs.OwnDeadTopic(), setting.ResultsTopic(q.Topic, q.Group)} {
			if m.cfg.Topics.Has(q.Topic) {
				usedByChosen[used] = true
			} else if copies[q.Topic] != nil {
				usedByOthers[used] = true
			}
		}
	}
	allowed := Choice{Exclude: m.cfg.Topics.Exclude}
	return slices.DeleteFunc(slices.Sorted(maps.Keys(copies)), func(name string) bool {
		isImplied := usedByChosen[name] && !usedByOthers[name] && allowed.Has(name)
		return !isImplied && !m.cfg.Topics.Has(name)
	}), nil
}

func (c *cluster) findQueues(ctx context.Context, details queuewire.Details) ([]admin.QueueState, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout())
	defer cancel()
	queues, err := admin.FindQueues(ctx, c.Client, queuewire.List{Details: details})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", c.title, err)
	}
	return queues, nil
}

// findUse fills in InUse, and counts the unfinished jobs.
func (m *Mirror) findUse(ctx context.Context, r *Reversal) error {
	queues, err := m.target.findQueues(ctx, queuewire.Details{Counts: true, State: true, Workers: true})
	if err != nil {
		return err
	}
	if !m.target.isOnHold(ctx) {
		r.InUse = append(r.InUse, "it is not on hold")
	}
	var busy []string
	for i := range queues {
		q := &queues[i]
		o := r.original(q.Topic)
		if o == nil {
			continue
		}
		o.Unfinished += q.Unfinished()
		servedByBrokers := q.Push != nil || strings.HasPrefix(q.Topic, catalog.TopicPrefix(catalog.SNSHost))
		if !servedByBrokers && (q.NumWorkers > 0 || q.State == "Stable") {
			busy = append(busy, q.Topic)
		}
	}
	if len(busy) > 0 {
		r.InUse = append(r.InUse, "it has workers on "+SomeOf(busy)+" (a worker may count for a minute after its last call)")
	}
	return nil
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

// supersedes reports whether a promoted source topic is the copy of the target's topic with the given id. copied and
// own are the mirror states of the two topics, and own may be nil.
func supersedes(copied *mirrorwire.Mirror, id mirrorwire.ID, own *mirrorwire.Mirror) bool {
	if copied.Source.Topic != id || own != nil && !own.Promoted() {
		return false
	}
	// An empty topic keeps its id when it is mirrored back. Each topic is then a promoted copy of the other, and the
	// later copy is the one that descends from itself.
	isMutual := own != nil && own.Source.Topic == copied.ID
	return !isMutual || len(copied.SourceAncestry) > 0 && copied.SourceAncestry[0].Topic == copied.ID
}

func (m *Mirror) planOriginal(ctx context.Context, copied *mirrorwire.Mirror) (Original, error) {
	name := copied.Topic
	if m.target.layout.Load().topics[name] == nil {
		return Original{Topic: name, Uncopied: []OffsetRange{}, Deleted: true}, nil
	}
	starts := m.target.offsets(ctx, logStart, []string{name})[name]
	ends := m.target.offsets(ctx, highWatermark, []string{name})[name]
	stable := m.target.offsets(ctx, stableEnd, []string{name})[name]
	if err := cmp.Or(starts.err, ends.err, stable.err, m.checkReadable(ctx, name)); err != nil {
		return Original{}, err
	}
	o := Original{Topic: name, Uncopied: []OffsetRange{}, id: copied.Source.Topic, ends: ends.at}
	firsts := make([]int64, len(ends.at))
	for number, end := range ends.at {
		if stable.of(number) < end {
			return Original{}, fmt.Errorf("partition %d has an open transaction, which hides later records until it ends or times out", number)
		}
		start := starts.of(number)
		copiedEnd := min(end, max(start, topicOffsets{at: copied.PromotedAt}.of(number)))
		from, err := m.firstRewritten(ctx, copied, int32(number), start, copiedEnd)
		if err != nil {
			return Original{}, fmt.Errorf("compare partition %d: %w", number, err)
		}
		firsts[number] = from
		if from < end {
			o.Uncopied = append(o.Uncopied, OffsetRange{Partition: int32(number), From: from, To: end})
		}
	}
	o.UncopiedOffsets = m.target.countBetween(ctx, name, firsts, ends.at)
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

// Reverse replaces the planned topics with empty mirrors of the source. It first calls save for each topic that
// needs saving, and keeps the topic if that fails. One topic's failure does not stop the others. Reverse may be
// repeated with a new plan.
func (m *Mirror) Reverse(ctx context.Context, r *Reversal, save func(*Original) error) error {
	if err := r.CheckUnused(); err != nil {
		return err
	}
	if err := m.target.storeApplied(ctx, r.leftovers); err != nil {
		return fmt.Errorf("no topic was replaced, because the definitions cannot be marked as replaceable: %w", err)
	}
	var errs []error
	var deleted []string
	for i := range r.Topics {
		if ctx.Err() != nil {
			return fmt.Errorf("%w; run the command again to finish", admin.ErrInterrupted)
		}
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
	if o.Deleted {
		return nil
	}
	if o.NeedsSaving() {
		if err := save(o); err != nil {
			return fmt.Errorf("save what the source lacks: %w", err)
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
			return fmt.Errorf("some deleted topics are not mirrors yet, so run the command again: %w", err)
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
