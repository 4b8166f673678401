package mirror

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/text/units"
)

const (
	// reportTransactionAfter is how long an open transaction holds a partition back before reports name it.
	reportTransactionAfter = 10 * time.Second
	// maxReportedGroups limits the groups in a topic's report, so that the report fits into one definition. The offsets
	// of unreported groups are still copied.
	maxReportedGroups = 1000
	// minTombstoneTime is the lowest delete.retention.ms that is assumed, because a copy's time lag is known only
	// roughly.
	minTombstoneTime = 30 * time.Second
)

// reporter holds the state that the report loop keeps between rounds.
type reporter struct {
	topics  map[mirrorwire.ID]*reported
	failure string
	// rejected maps each topic that cannot be mirrored to the reason that was last logged.
	rejected map[string]string
}

// reported is the state of one mirror as of its last report.
type reported struct {
	progress mirrorwire.Progress
	sentAt   time.Time
	// losses lists the losses that have already been logged.
	losses []string
	// failing is when requests for the source's offsets or groups began to fail, or zero if they succeed.
	failing time.Time

	// goal has the source's ends at goalAt. When the copy has reached them, it is complete as of then.
	goal     []int64
	goalAt   time.Time
	complete time.Time

	// copied holds the end offsets of the copy.
	copied  []int64
	stuckAt time.Time
}

// observedEnds holds a topic's end offsets in both clusters, as read in one round.
type observedEnds struct {
	// at is a time just before the source was queried.
	at             time.Time
	source, target topicOffsets
}

// report stores the progress of all mirrors at the target, and logs what has changed.
func (m *Mirror) report(ctx context.Context) {
	f := m.topics.Load()
	at := time.Now()
	sourceEnds := m.source.offsets(ctx, highWatermark, f.linked())
	targetEnds := m.target.offsets(ctx, highWatermark, f.linked())
	if ctx.Err() != nil {
		return
	}
	left := m.rejectedTopics(f)
	stale := m.staleExport.Load()
	refusesReplacement := sync.OnceValue(func() bool {
		features, err := m.target.features(ctx)
		return err == nil && !features.ReplacesJobs
	})
	known := map[mirrorwire.ID]*reported{}
	var reports []mirrorwire.Report
	var lag int64
	// news maps each message to the topics that it concerns.
	news := map[string][]string{}
	for _, name := range slices.Sorted(maps.Keys(f.mirrors)) {
		state := f.mirrors[name]
		last := cmp.Or(m.reporter.topics[state.ID], newReported(state))
		known[state.ID] = last
		r := m.reportOf(ctx, f, state, last, observedEnds{at, sourceEnds[name], targetEnds[name]})
		r.Progress.Left = left
		left = nil
		if stale != nil && !state.Promoted() && m.source.failure.Load() == nil { // this affects all topics, so report it only once
			r.Progress.Problems = append(r.Progress.Problems, *stale)
			stale = nil
		}
		if slices.ContainsFunc(r.Progress.Queues, replacesJobs) && refusesReplacement() {
			r.Progress.Problems = append(r.Progress.Problems, "its queue replaces waiting jobs, so it cannot be promoted until this cluster's upgrade is finalized")
		}
		if !state.Promoted() {
			r.Progress.Problems = append(r.Progress.Problems, f.unmirroredResults(name, r.Progress.Queues)...)
		}
		lag += r.Progress.Lag
		for _, text := range last.changeMessages(state, r.Progress) {
			news[text] = append(news[text], name)
		}
		firstComplete := r.CompleteAgo != nil && state.CompleteMillis == 0
		if r.MissedTombstones || firstComplete || !reflect.DeepEqual(*r.Progress, last.progress) || time.Since(last.sentAt) >= mirrorwire.ReportInterval-roundPause {
			reports = append(reports, r)
		}
		last.progress = *r.Progress
	}
	for _, text := range slices.Sorted(maps.Keys(news)) {
		m.cfg.Note("%s: %s", SomeOf(news[text]), text)
	}
	m.reporter.topics = known
	m.lag.Store(lag)
	m.sendReports(ctx, reports)
}

// reportStop reports that the mirror has stopped, so that the status does not show the previous report as current.
func (m *Mirror) reportStop(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), roundPause)
	defer cancel()
	var reports []mirrorwire.Report
	for id, last := range m.reporter.topics {
		last.progress.Stopped = true
		reports = append(reports, mirrorwire.Report{ID: id, Progress: &last.progress})
	}
	// If this fails, the status soon shows the mirror as stopped anyway, because reports cease.
	m.target.report(ctx, reports)
}

func newReported(state *mirrorwire.Mirror) *reported {
	r := &reported{progress: state.Progress}
	r.progress.Problems = nil // so that problems which persist are logged again
	r.progress.Held = ""
	return r
}

func (m *Mirror) sendReports(ctx context.Context, reports []mirrorwire.Report) {
	failure := ""
	for i, err := range m.target.report(ctx, reports) {
		sentAt := time.Now()
		if err != nil {
			failure = err.Error()
			sentAt = time.Time{}
		}
		m.reporter.topics[reports[i].ID].sentAt = sentAt
	}
	if failure != "" && failure != m.reporter.failure && ctx.Err() == nil {
		m.cfg.Note("the status is not stored: %s; trying again", failure)
	}
	m.reporter.failure = failure
}

// rejectedTopics returns the first topics that cannot be mirrored, and notes those that are new.
func (m *Mirror) rejectedTopics(f *topicSet) (left []mirrorwire.Left) {
	const most = 100
	noted := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(f.rejected)) {
		noted[name] = f.rejected[name].Error()
		if m.reporter.rejected[name] != noted[name] {
			m.cfg.Note("%s: is not mirrored: %s", name, noted[name])
		}
		if len(left) < most {
			left = append(left, mirrorwire.Left{Topic: name, Why: noted[name]})
		}
	}
	m.reporter.rejected = noted
	return left
}

func (m *Mirror) reportOf(ctx context.Context, f *topicSet, state *mirrorwire.Mirror, last *reported, v observedEnds) mirrorwire.Report {
	p := &mirrorwire.Progress{Ends: merged(v.source, last.progress.Ends)}
	r := mirrorwire.Report{ID: state.ID, Progress: p, SourceSeen: v.source.err == nil && len(v.source.at) > 0}
	failure := m.addReaders(p, state, last)
	if state.Promoted() {
		p.Queues = nil
		if state.Failure != nil {
			p.Problems = append(p.Problems, state.Failure.Text)
		} else if lateWrites := lagOf(p.Ends, state.PromotedAt); lateWrites > 0 {
			p.Problems = append(p.Problems, lateWritesWarning(lateWrites))
		}
		return r
	}
	h := m.copier.healthOf(state.Topic, true)
	p.Problems = m.problemsOf(state, h, last.persistentFailure(cmp.Or(failure, v.source.err), v.at))
	r.MissedTombstones = h.holes && !state.MissedTombstones && mayMissTombstones(state, last)
	copied := merged(v.target, last.copied)
	p.Lag = m.source.countBetween(ctx, state.Topic, copied, p.Ends)
	if p.Lag == 0 || !slices.Equal(copied, last.copied) && last.progress.Held == "" {
		last.stuckAt = v.at
	}
	last.copied = copied
	if p.Lag > 0 && len(p.Problems) == 0 && time.Since(last.stuckAt) >= reportTransactionAfter {
		if p.Held = m.source.blockingTransaction(ctx, state.Topic, p.Ends, copied); p.Held == "" {
			last.stuckAt = v.at
			m.copier.recheckEndOffsets(state.Topic, v.target)
		}
	}
	if v.source.err == nil && v.target.err == nil && !f.stopped[state.Topic] && !h.diverged {
		last.advance(v, h.verified)
	}
	if !last.complete.IsZero() {
		r.CompleteAgo = new(time.Since(last.complete))
	}
	return r
}

// persistentFailure returns failure once the source has been failing for reportFailureAfter, and nil before that. A nil failure
// resets the timer.
func (r *reported) persistentFailure(failure error, at time.Time) error {
	if failure == nil {
		r.failing = time.Time{}
		return nil
	}
	if r.failing = cmp.Or(r.failing, at); time.Since(r.failing) < reportFailureAfter {
		return nil
	}
	return failure
}

// problemsOf lists a mirror's problems. The given failure is included only if there is no more specific problem.
func (m *Mirror) problemsOf(state *mirrorwire.Mirror, h health, failure error) []string {
	problems := h.problems
	if down := m.source.failure.Load(); down != nil && failure != nil && !h.diverged {
		problems = []string{(*down).Error()} // each partition would only repeat this failure
	}
	if state.Failure != nil {
		problems = append(problems, state.Failure.Text)
	}
	if len(problems) == 0 && failure != nil {
		return []string{failure.Error()}
	}
	return problems
}

func lateWritesWarning(offsets int64) string {
	return fmt.Sprintf("the source has %s that this topic did not get before its promotion; does a producer still write there?", units.Plural(offsets, "record"))
}

// addReaders adds a topic's groups and queues to p. If the source's list is incomplete, those of the last report
// are kept, because a promotion without the source needs them.
func (m *Mirror) addReaders(p *mirrorwire.Progress, state *mirrorwire.Mirror, last *reported) (failure error) {
	r := m.groups.Load()
	missing := mirrorwire.Failing
	if r == nil || !r.topics[state.Topic] {
		missing = Unknown
		r = &readers{failure: errors.New("the source's groups have not been read yet")}
	}
	p.Groups = slices.Clone(r.groups[state.Topic])
	p.Queues = slices.Clone(r.queues[state.Topic])
	p.QueuesKnown = r.failure == nil || last.progress.QueuesKnown
	if r.failure != nil {
		for _, g := range last.progress.Groups {
			if g.State == IsQueue {
				continue
			}
			if g.State != mirrorwire.Moved {
				g = mirrorwire.Group{Name: g.Name, State: missing, Why: r.failure.Error()}
			}
			if !slices.ContainsFunc(p.Groups, func(other mirrorwire.Group) bool { return other.Name == g.Name }) {
				p.Groups = append(p.Groups, g)
			}
		}
		p.Queues = withEarlier(p.Queues, last.progress.Queues)
	}
	if !state.Promoted() {
		p.Groups = append(r.warnedQueues(state.Topic, p.Queues, &last.progress), p.Groups...)
	}
	p.Groups = p.Groups[:min(len(p.Groups), maxReportedGroups)]
	return cmp.Or(r.failure, r.stateFailures[state.Topic])
}

// withEarlier adds the earlier queues that are missing.
func withEarlier(queues, earlier []mirrorwire.Queue) []mirrorwire.Queue {
	for _, q := range earlier {
		if !slices.ContainsFunc(queues, func(other mirrorwire.Queue) bool { return other.Group == q.Group }) {
			queues = append(queues, q)
		}
	}
	return queues
}

// merged returns the offsets, with the earlier ones for partitions that have not answered.
func merged(now topicOffsets, earlier []int64) []int64 {
	offsets := make([]int64, max(len(now.at), len(earlier)))
	for i := range offsets {
		if offsets[i] = now.of(i); offsets[i] < 0 {
			offsets[i] = topicOffsets{at: earlier}.of(i)
		}
	}
	return offsets
}

// lagOf returns how many offsets of the source the copy lacks.
func lagOf(source, copied []int64) (lag int64) {
	for i, end := range source {
		lag += max(0, end-max(topicOffsets{at: copied}.of(i), 0))
	}
	return lag
}

// advance updates the latest time up to which the copy is complete. Under load the copy never reaches the source's
// current end, so it is compared with an earlier end.
func (r *reported) advance(v observedEnds, verified bool) {
	switch {
	case verified && lagOf(v.source.at, v.target.at) == 0:
		r.complete = v.at
	case r.goal == nil:
	case verified && lagOf(r.goal, v.target.at) == 0:
		r.complete = r.goalAt
	default:
		return
	}
	r.goal = v.source.at
	r.goalAt = v.at
}

// mayMissTombstones reports whether a copy has been behind for so long that the source may have removed tombstones that it
// never saw. Their keys would stay in the copy for ever.
func mayMissTombstones(state *mirrorwire.Mirror, last *reported) bool {
	kept, err := strconv.ParseInt(state.Configs["delete.retention.ms"], 10, 64)
	if err != nil || !strings.Contains(state.Configs["cleanup.policy"], "compact") {
		return false
	}
	behind := time.Since(last.complete)
	if last.complete.IsZero() {
		behind = state.Behind(time.Now().UnixMilli())
	}
	return behind > max(units.Millis(kept), minTombstoneTime)
}

// blockingTransaction describes an open transaction at the source that blocks a copy, or returns "".
func (c *cluster) blockingTransaction(ctx context.Context, topic string, ends, copied []int64) string {
	stable := c.offsets(ctx, stableEnd, []string{topic})[topic]
	for number, end := range ends {
		at := stable.of(number)
		if at < 0 || at >= end || (topicOffsets{at: copied}).of(number) >= end {
			continue
		}
		who := ""
		asking, cancel := context.WithTimeout(ctx, requestTimeout)
		open, _ := admin.OldestTransaction(asking, c.Client, topic, int32(number)) // after an error, the offset alone is still useful
		cancel()
		if open != nil && open.TransactionalID != "" {
			who = fmt.Sprintf(" %q", open.TransactionalID)
		} else if open != nil {
			who = fmt.Sprintf(" of producer %d", open.ProducerID)
		}
		return fmt.Sprintf("the source's open transaction%s holds partition %d back at offset %d, until it is committed or aborted there", who, number, at)
	}
	return ""
}

// changeMessages returns the problems that have come or gone since the last report, and new losses.
func (r *reported) changeMessages(state *mirrorwire.Mirror, now *mirrorwire.Progress) []string {
	losses := admin.MirrorLosses(&state.State)
	told := slices.Concat(r.progress.Problems, r.losses, []string{r.progress.Held, ""})
	r.losses = losses
	news := slices.DeleteFunc(slices.Concat(now.Problems, losses, []string{now.Held}), func(text string) bool { return slices.Contains(told, text) })
	if len(r.progress.Problems) > 0 && len(now.Problems) == 0 {
		news = append(news, "works again")
	}
	return news
}

// report stores reports in as few calls as their sizes allow, and returns the error of each.
func (c *cluster) report(ctx context.Context, reports []mirrorwire.Report) []error {
	errs := make([]error, 0, len(reports))
	for len(errs) < len(reports) {
		rest := reports[len(errs):]
		n := 0
		for bytes := 0; n < min(len(rest), mirrorwire.MaxTopics) && bytes < mirrorwire.MaxCallBytes/8; n++ {
			text, _ := json.Marshal(&rest[n]) // marshalling this type cannot fail
			bytes += len(text)
		}
		a, err := c.CallMirrors(ctx, mirrorwire.Call{Report: rest[:n]})
		for i := range n {
			switch {
			case err != nil:
				errs = append(errs, fmt.Errorf("%s: %w", c.title, err))
			case a.Mirrors[i].Failure != nil:
				errs = append(errs, fmt.Errorf("%s: %w", c.title, a.Mirrors[i].Failure))
			default:
				errs = append(errs, nil)
			}
		}
	}
	return errs
}
