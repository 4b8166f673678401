package schedule

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/schedule/ticks"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
)

// The keys of definitions. A schedule's name follows.
const (
	Prefix      = catalog.SchedulePrefix
	skipsPrefix = "schedule-skips/"
)

const (
	usualMissed = 100
	maxMissed   = 1000
	maxEvery    = 3650 * 24 * time.Hour
)

// Stored is the definition of a schedule.
type Stored struct {
	Name    string          `json:"-"`
	Version uint64          `json:"-"` // 0: it is new
	TopicID cluster.TopicID `json:"-"`
	RunAs   *cluster.RunAs  `json:"-"` // its owner, or nil

	queuewire.ScheduleRules
	Message     queuewire.ScheduleMessage `json:"message"`
	Partition   int32                     `json:"partition"`
	Producer    int64                     `json:"producer"` // even; the next id is for the jobs of "run now"
	StartMillis int64                     `json:"start_ms"` // an interval counts from here
	SinceMillis int64                     `json:"since_ms"` // only later ticks count
	Paused      bool                      `json:"paused,omitempty"`
}

// Find returns a schedule. The error is RESOURCE_NOT_FOUND if there is none.
func Find(image *cluster.Image, name string) (*Stored, error) {
	d, found := image.Definition(Prefix + name)
	if !found {
		return nil, protocol.Errorf(kerr.ResourceNotFound, "there is no schedule %q", name)
	}
	s := &Stored{Name: name, Version: d.Version, RunAs: d.RunAs}
	if err := json.Unmarshal([]byte(d.Value), s); err != nil {
		return nil, fmt.Errorf("read schedule %q: %w", name, err)
	}
	if t := image.Topic(s.Topic); t != nil {
		s.TopicID = t.ID
	}
	return s, nil
}

// Change returns the change that stores the schedule, unless somebody else has changed it.
func (s *Stored) Change() cluster.DefinitionChange {
	return change(Prefix+s.Name, s, s.Version, cluster.TopicOwner(s.TopicID))
}

func change(key string, value any, version uint64, owner cluster.Owner) cluster.DefinitionChange {
	text, _ := json.Marshal(value) // these types cannot fail
	return cluster.DefinitionChange{Key: key, Value: string(text), Owners: []cluster.Owner{owner}, Checked: true, Version: version}
}

// Begin makes the schedule count from now, and forget all its ticks.
func (s *Stored) Begin(now time.Time) {
	s.Producer = partition.TickProducer(rand.Uint64() << 1)
	s.StartMillis, s.SinceMillis = now.UnixMilli(), now.UnixMilli()
}

func (s *Stored) manualProducer() int64 { return s.Producer + 1 }

// SetRules checks rules, fills in their defaults, and takes them. Other times count from now. If the times stay,
// a change neither shifts an interval nor drops a tick that is due.
func (s *Stored) SetRules(r queuewire.ScheduleRules, now time.Time) error {
	if err := cmp.Or(completeTimes(&r), completePolicies(&r)); err != nil {
		return err
	}
	if r.When() != s.When() {
		s.StartMillis, s.SinceMillis = now.UnixMilli(), now.UnixMilli()
	}
	s.ScheduleRules = r
	series, err := s.series()
	if err == nil && series.Next(now).IsZero() {
		return fmt.Errorf("cron expression %.100q never fires: the calendar has no such time; check its day and month", r.Cron)
	}
	return err
}

// completeTimes writes the times in one way, so that equal ones compare as equal.
func completeTimes(r *queuewire.ScheduleRules) error {
	r.Cron = strings.Join(strings.Fields(r.Cron), " ")
	switch {
	case (r.Cron == "") == (r.Every == ""):
		return errors.New("a schedule needs either a cron expression or an interval (every), and not both")
	case r.Cron != "":
		r.Zone = cmp.Or(r.Zone, "UTC")
		return nil
	case r.Zone != "":
		return errors.New("an interval has no time zone; for a time of day, use a cron expression")
	}
	every, err := units.ParseDuration(r.Every)
	if err != nil || every < time.Second || every > maxEvery || every%time.Second != 0 {
		return fmt.Errorf("the interval is %.50q; write whole seconds from 1s to 3650d, such as 10s or 2h", r.Every)
	}
	r.Every = strings.NewReplacer("h0m0s", "h", "m0s", "m").Replace(every.String())
	return nil
}

func completePolicies(r *queuewire.ScheduleRules) error {
	r.Missed, r.Overlap = cmp.Or(r.Missed, queuewire.MissedLatest), cmp.Or(r.Overlap, queuewire.OverlapAllow)
	switch all := r.Missed == queuewire.MissedAll; {
	case !all && r.Missed != queuewire.MissedLatest && r.Missed != queuewire.MissedNone:
		return fmt.Errorf("the rule for missed ticks is %.50q; write latest, none or all", r.Missed)
	case r.Overlap != queuewire.OverlapAllow && r.Overlap != queuewire.OverlapSkip:
		return fmt.Errorf("the rule for overlap is %.50q; write allow or skip", r.Overlap)
	case r.MaxMissed < 0 || r.MaxMissed > maxMissed || r.MaxMissed > 0 && !all:
		return fmt.Errorf("a limit of missed ticks is from 1 to %d, and only for the rule \"all\"", maxMissed)
	case all && r.Overlap == queuewire.OverlapSkip:
		return errors.New("a schedule that skips overlap cannot run all missed ticks; to run them one at a time, limit the queue's concurrency")
	case all:
		r.MaxMissed = cmp.Or(r.MaxMissed, usualMissed)
	}
	return nil
}

func (s *Stored) series() (ticks.Series, error) {
	if s.Cron != "" {
		return ticks.Cron(s.Cron, s.Zone)
	}
	every, err := time.ParseDuration(s.Every)
	return ticks.Interval{Start: time.UnixMilli(s.StartMillis).Truncate(time.Second), Every: every}, err
}

// skips is the definition with the ticks of a schedule that got no job. Only the partition's leader writes it.
type skips struct {
	version uint64

	Producer    int64 `json:"producer"`
	UntilMillis int64 `json:"until_ms"`
	Missed      int64 `json:"missed"`
	Overlaps    int64 `json:"overlaps"`
}

func (s *Stored) skipsIn(image *cluster.Image) skips {
	d, _ := image.Definition(skipsPrefix + s.Name)
	found := skips{version: d.Version}
	if json.Unmarshal([]byte(d.Value), &found) != nil || found.Producer != s.Producer { // none, or from before a reset
		return skips{version: d.Version, Producer: s.Producer}
	}
	return found
}

// doneUntil returns the time up to which all ticks have a job or are skipped.
func (s *Stored) doneUntil(k skips, lastTick int64) time.Time {
	return time.UnixMilli(max(s.SinceMillis, k.UntilMillis, lastTick))
}

// continuesAfter is doneUntil, but includes the ticks whose jobs came from the source of a promoted topic.
func (s *Stored) continuesAfter(image *cluster.Image, k skips, lastTick int64, now time.Time) time.Time {
	mirror, _ := catalog.MirrorState(image, s.Topic)
	if until, exact := mirror.Ticks[s.Name]; exact && s.SinceMillis <= mirror.PromotedMillis {
		return time.UnixMilli(max(until, k.UntilMillis, lastTick))
	}
	return s.doneUntil(k, max(lastTick, min(mirror.CompleteMillis, now.UnixMilli())))
}
