package catalog

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

const (
	// markTimesLevel is the feature level from which the mark of a deleted queue has a time.
	markTimesLevel = 16

	// markGrace is how long a mark outlasts the retention of its topic, and so the finished jobs that it keeps from running again.
	markGrace = 30 * 24 * time.Hour

	// MostMarks is the number of groups with configs above which the oldest marks are dropped, so that a cluster never
	// reaches its limit of 100,000 because of them. It is also the most marks that a cluster keeps.
	MostMarks = 90_000

	// marksTogether is the number of groups or marks in one command.
	marksTogether = 250
)

// groupMarks is what the deleted queues of one group have left. The marks end together, because they share the group's config.
type groupMarks struct {
	group   string
	keys    []string // of the definitions. Kafka's requests, and the deletion of the topic, leave only the config
	newest  int64    // in Unix milliseconds; 0 without a definition
	expired bool
}

// Sweep ends the marks of deleted queues.
type Sweep struct {
	Now time.Time
	// Most is the limit on the marks, and on the groups with configs.
	Most int
	// Retention returns how long a topic keeps its records, or false if there is no such limit.
	Retention func(*cluster.Topic) (time.Duration, bool)
	// IsEmptyBefore reports whether a topic is known to have no records from before a time. Records outlast their
	// retention while another queue has not finished them, and while the cluster is on hold.
	IsEmptyBefore func(*cluster.Topic, time.Time) bool
}

// Plans returns the commands that drop expired marks and the oldest ones above the limit, and that give new marks their time.
// The commands do not depend on each other.
func (s Sweep) Plans(image *cluster.Image) (plans []*Plan) {
	if !image.QueuesComplete() {
		return nil // a group's configs may still be those of a queue
	}
	all, stamps := s.find(image)
	slices.SortFunc(all, func(a, b *groupMarks) int {
		return cmp.Or(cmp.Compare(a.newest, b.newest), cmp.Compare(a.group, b.group))
	})
	excess := max(len(all), CountConfigured(image)) - s.Most
	var ended []*groupMarks
	for i, marks := range all {
		if marks.expired || i < excess {
			ended = append(ended, marks)
		}
	}
	for some := range slices.Chunk(ended, marksTogether) {
		p := NewPlan(image)
		for _, marks := range some {
			p.dropMarks(marks)
		}
		plans = append(plans, p)
	}
	if len(plans) > 0 || image.FeatureLevel() < markTimesLevel {
		return plans // some of the new marks may be among them
	}
	for some := range slices.Chunk(stamps, marksTogether) {
		p := NewPlan(image)
		p.Define(some...)
		plans = append(plans, p)
	}
	return plans
}

// CountConfigured returns the number of groups that have configs.
func CountConfigured(image *cluster.Image) (count int) {
	for range image.AllGroupConfigs() {
		count++
	}
	return count
}

// find returns the marks, and the changes that store the current time in those that have none.
func (s Sweep) find(image *cluster.Image) (all []*groupMarks, stamps []cluster.DefinitionChange) {
	byGroup, isEmpty := map[string]*groupMarks{}, map[*cluster.Topic]bool{}
	for group, configs := range image.AllGroupConfigs() {
		if len(configs) == 1 && configs[setting.Reset] == setting.ResetDeleted && !HasQueues(image, group) {
			byGroup[group] = &groupMarks{group: group}
		}
	}
	for key, d := range image.Definitions(deletedPrefix) {
		topic, group, _ := strings.Cut(strings.TrimPrefix(key, deletedPrefix), "/")
		if topic == "" { // an endsKey
			continue
		}
		marks := cmp.Or(byGroup[group], &groupMarks{group: group})
		byGroup[group] = marks
		millis, err := strconv.ParseInt(d.Value, 10, 64)
		if err != nil {
			millis = math.MaxInt64
			now := strconv.FormatInt(s.Now.UnixMilli(), 10)
			stamps = append(stamps, cluster.DefinitionChange{Key: key, Value: now, Owners: d.Owners, Checked: true, Version: d.Version})
		}
		marks.expired = (marks.expired || len(marks.keys) == 0) && err == nil && s.hasExpired(image.Topic(topic), time.UnixMilli(millis), isEmpty)
		marks.keys = append(marks.keys, key)
		marks.newest = max(marks.newest, millis)
	}
	return slices.Collect(maps.Values(byGroup)), stamps
}

// hasExpired reports whether a mark is old enough, and the jobs that it protects are gone. isEmpty caches the
// results of IsEmptyBefore, so that each topic is asked once.
func (s Sweep) hasExpired(t *cluster.Topic, marked time.Time, isEmpty map[*cluster.Topic]bool) bool {
	age := s.Now.Sub(marked)
	if t == nil || age < markGrace {
		return false
	}
	retention, isLimited := s.Retention(t)
	if !isLimited || age-markGrace < retention {
		return false
	}
	if _, asked := isEmpty[t]; !asked {
		isEmpty[t] = s.IsEmptyBefore(t, s.Now.Add(-markGrace).Add(-retention))
	}
	return isEmpty[t]
}

func (p *Plan) dropMarks(marks *groupMarks) {
	p.RestsOnGroup(marks.group)
	for _, key := range marks.keys {
		p.Define(cluster.DefinitionChange{Key: key, Remove: true})
	}
	if configs := p.Image.GroupConfigs(marks.group); configs[setting.Reset] == setting.ResetDeleted && !HasQueues(p.Image, marks.group) {
		configs = maps.Clone(configs)
		delete(configs, setting.Reset)
		p.setGroupConfigs(marks.group, configs)
	}
}
