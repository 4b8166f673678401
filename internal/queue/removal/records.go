package removal

import (
	"maps"
	"math"
	"slices"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/partition"
)

// The rules that remove records, as people are told them.
const (
	byRetention  = "retention"
	byCompaction = "compaction"
	byFinished   = "deletion of finished records"
	byTiering    = "end of tiered storage"
)

// LogRules is all that decides which records a topic keeps.
type LogRules struct {
	Millis, Bytes   int64 // of retention; -1: no limit
	Compact         bool
	LagMillis       int64 // of compaction
	MaxLagMillis    int64
	TombstoneMillis int64
	DeleteFinished  bool
	Tiered          bool
	Queues          []string // the groups of its queues
	Keepers         []string // those whose unfinished jobs retention and compaction keep
}

// logRules returns the rules that a leader follows. A node may have configs of its own.
func (s *Settings) logRules(leader int32, t *cluster.Topic, queues map[string]QueueRules) LogRules {
	if s.last == nil {
		s.last = map[int32]*knownTopic{}
	}
	if last := s.last[leader]; last == nil || !maps.Equal(last.own, t.Configs) {
		effective, _ := configs.EffectiveTopic(s.Image.BrokerConfig(leader, s.Broker.Static), t.Configs) // an invalid value counts as the default
		s.last[leader] = &knownTopic{t.Configs, effective}
	}
	c := s.last[leader].effective
	if s.Image.Hold() == cluster.HoldAll {
		c.CleanupDelete = false
		c.CleanupCompact = false
	}
	r := LogRulesOf(&c)
	r.Queues = slices.Sorted(maps.Keys(queues))
	r.Keepers = slices.DeleteFunc(slices.Clone(r.Queues), func(group string) bool { return !queues[group].Keeps })
	return r
}

// LogRulesOf returns the rules of a topic without queues.
func LogRulesOf(c *configs.TopicConfig) LogRules {
	r := LogRules{
		Millis: -1, Bytes: -1, Tiered: c.RemoteStorage,
		Compact: c.CleanupCompact, LagMillis: c.MinCompactionLagMillis, TombstoneMillis: c.DeleteRetentionMillis,
		MaxLagMillis: c.MaxCompactionLagMillis,
	}
	if c.CleanupDelete {
		r.Millis = c.RetentionMillis
		r.Bytes = c.RetentionBytes
		r.DeleteFinished = c.DeleteFinished
	}
	return r
}

type logChange struct {
	Before, After LogRules
	Starts        map[string]int64 // where the queues begin that do not exist yet, by group
}

// causes returns the rules that may remove more than before.
func (c *logChange) causes() (all []string) {
	was, is := &c.Before, &c.After
	lower := func(is, was int64) bool { return is >= 0 && (was < 0 || is < was) }
	keepsLess := slices.ContainsFunc(was.Keepers, func(group string) bool { return !slices.Contains(is.Keepers, group) })
	if lower(is.Millis, was.Millis) || lower(is.Bytes, was.Bytes) || keepsLess && max(is.Millis, is.Bytes) >= 0 {
		all = append(all, byRetention)
	}
	earlier := is.LagMillis < was.LagMillis || is.MaxLagMillis < was.MaxLagMillis || is.TombstoneMillis < was.TombstoneMillis
	if is.Compact && (!was.Compact || keepsLess || earlier) {
		all = append(all, byCompaction)
	}
	if is.DeleteFinished && (!was.DeleteFinished || len(was.Queues) == 0 && len(is.Queues) > 0) {
		all = append(all, byFinished)
	}
	if was.Tiered && !is.Tiered {
		all = append(all, byTiering)
	}
	return all
}

// backlog is how far a queue is in a partition.
type backlog struct{ start, jobs int64 }

// ledLog is a partition that this node leads.
type ledLog struct {
	*partition.Partition
	queues map[string]backlog // by group
	// gaps holds the first offset of each gap that a forced promotion has left.
	gaps []int64
}

// keptFrom returns the first record that one of some queues has not finished, or the end of the log.
func (l ledLog) keptFrom(groups []string) int64 {
	first := int64(math.MaxInt64)
	for _, group := range groups {
		first = min(first, l.queues[group].start)
	}
	return min(first, l.HighWatermark())
}

// startUnder returns where the log starts after retention, some milliseconds from now.
func (l ledLog) startUnder(r *LogRules, ahead int64) int64 {
	millis := r.Millis
	if millis >= 0 {
		millis = max(0, millis-ahead)
	}
	return max(l.LogStartOffset(), min(l.RetainedUnder(millis, r.Bytes), l.keptFrom(r.Keepers)))
}

// count counts offsets, which are more than the records after compaction. Only retention can be exact: the
// other rules depend on the keys, or on consumer groups.
func (l ledLog) count(c *logChange) (r queuewire.Removal) {
	start, soon := l.LogStartOffset(), sharehub.Soon.Milliseconds()
	certain := l.between(l.startUnder(&c.Before, 0), l.startUnder(&c.After, 0))
	all := l.between(start, l.HighWatermark())
	unfinished := int64(0)
	for _, group := range c.After.Queues {
		unfinished = max(unfinished, l.queues[group].jobs)
	}
	finished := all - unfinished
	if finished < 0 { // a queue has counted a gap as jobs
		finished = l.HighWatermark() - start - unfinished
	}
	most := map[string]int64{
		byRetention:  max(certain, l.between(l.startUnder(&c.Before, soon), l.startUnder(&c.After, soon))),
		byCompaction: l.between(start, l.keptFrom(c.After.Keepers)),
		byFinished:   finished,
		byTiering:    l.between(start, l.LocalStartOffset()),
	}
	for _, cause := range c.causes() {
		if most[cause] > 0 {
			r.Count = min(r.Count+most[cause], all)
			r.Causes = append(r.Causes, cause)
		}
	}
	r.UpTo = r.Count > certain || c.Before.Compact || c.After.Compact
	return r
}
