package queueapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/setting"
)

// Declaration is a queue of a gateway to create or to change, with the gateway's definitions for it.
//
// A queue that is new has only the configs that are named and the defaults, and it owns its topic if that is
// new too. On the topic of a deleted queue it begins at the end.
type Declaration struct {
	queuewire.Spec
	// Name is kept with a new queue, if it is set. The topic's name may be too short to tell it.
	Name Name
	// Empty has a new queue begin at the end of a topic that has not been its own before.
	Empty bool
	// Of is the only queue that queuewire.OnlyChange may change, if it is set.
	Of Entry
	// TargetAllowed says that somebody else, who had the rights for it, has chosen the route of the dead letters.
	TargetAllowed bool

	// Definitions are applied in the same step, unless the mode leaves the queue as it is. They get the queue as a
	// further owner. Needs are the rights for them. If a version is not as expected, the error is [Outdated].
	Definitions []Change
	Needs       []Need
}

// Create makes a queue with its dead letters, or changes what the spec names in one that exists. It is one
// step: after any error, either all of it is done or nothing.
func (s *Service) Create(ctx context.Context, c Caller, spec queuewire.Spec) (*queuewire.Made, error) {
	_, made, err := s.create(ctx, c, Declaration{Spec: spec}, false)
	return made, err
}

// Declare is Create for a gateway. It also returns the queue. To leave a queue as it is needs no rights, so the
// gateway asks for its own before. What would surprise a person is logged, because the protocols cannot say it.
func (s *Service) Declare(ctx context.Context, c Caller, d Declaration) (Entry, *queuewire.Made, error) {
	e, made, err := s.create(ctx, c, d, true)
	if err == nil && !d.DryRun && len(made.Notes) > 0 {
		inner(s).Log().Warn("a queue is not quite as it was declared", "topic", d.Topic, "group", d.Group, "cause", strings.Join(made.Notes, "; also, "))
	}
	return e, made, err
}

// changeWithin is how long a call may take that creates, changes or deletes a queue.
const changeWithin = queue.AdminWait

// beginChange admits such a call. After nil, the caller calls end.
func (s *Service) beginChange(ctx context.Context, q Queue) (_ context.Context, end func(), _ error) {
	if err := checkNames(q); err != nil {
		return nil, nil, err
	}
	if err := s.begin(); err != nil {
		return nil, nil, err
	}
	ctx, stop := s.untilClose(ctx)
	ctx, cancel := context.WithTimeout(ctx, changeWithin)
	return ctx, func() {
		cancel()
		stop()
		s.calls.Done()
	}, nil
}

func (s *Service) create(ctx context.Context, c Caller, d Declaration, ofGateway bool) (Entry, *queuewire.Made, error) {
	ctx, end, err := s.beginChange(ctx, d.Queue)
	if err != nil {
		return Entry{}, nil, err
	}
	defer end()
	if err := cmp.Or(checkSpec(&d.Spec), s.checkPush(c, d.Queue, d.Push)); err != nil {
		return Entry{}, nil, err
	}
	if s.isProducerOfDeleted(c, &d) {
		return Entry{}, nil, errWasDeleted()
	}
	if !ofGateway {
		if err := s.Allow(c, Need{OpCount, d.Queue}); err != nil {
			return Entry{}, nil, err
		}
	}
	var m *making
	err = queue.Replan(ctx, func() error {
		image, err := inner(s).CurrentImage(ctx)
		if err != nil {
			return err
		}
		m = &making{Plan: catalog.NewPlan(image), s: s, caller: c, d: d, ofGateway: ofGateway}
		if err := m.plan(ctx); err != nil || m.Err != nil {
			return cmp.Or(m.Err, err)
		}
		m.made.Effect = s.EffectOf(ctx, c, Definitions{m.Before}, Definitions{m.Image})
		if d.DryRun {
			return nil
		}
		return s.commit(ctx, c, m.Plan)
	})
	if err != nil {
		return Entry{}, nil, classify(err, Unavailable)
	}
	e := catalog.LookUp(m.Image, d.Queue)
	if d.Mode == queuewire.OnlyCreate && !ofGateway && e.Works() && (m.made.Existed || !d.DryRun) {
		m.made.Retries = retriesOf(&inner(s).Effective(d.Queue, e.Configs).Share)
		if m.made.Existed {
			m.made.Missing = missingConfigs(d.Configs, e)
		}
	}
	if !d.DryRun {
		if m.made.Removes != nil { // SQS and earlier clients cannot show it
			inner(s).Log().Warn("a change of a queue's settings removes jobs", "topic", d.Topic, "group", d.Group, "removes", m.made.Removes.String())
		}
		if m.made.RunsEarly != nil {
			inner(s).Log().Warn("turning delays off runs jobs early", "topic", d.Topic, "group", d.Group, "jobs", m.made.RunsEarly.String())
		}
		inner(s).AwaitEffects(ctx, m.Plan)
		m.resumePush(ctx, e)
		if !ofGateway && !m.made.Existed && e.Works() && e.Start != nil {
			if n := s.roughCount(ctx, e); n != nil {
				m.made.Jobs = new(n.Ready + n.Locked + n.Delayed + n.Blocked)
			}
		}
	}
	return e, &m.made, nil
}

func errWasDeleted() error {
	return refusal(kerr.PolicyViolation, queuewire.WasDeleted, "the queue was deleted")
}

// isProducerOfDeleted reports whether a caller who may only publish asks for a topic's deleted queue. A mere denial would
// let it publish jobs that no queue has.
func (s *Service) isProducerOfDeleted(c Caller, d *Declaration) bool {
	if d.Mode != queuewire.OnlyCreate || !d.KeepDeleted || d.Group != d.Topic || s.May(c, Need{OpCount, d.Queue}) {
		return false
	}
	image := inner(s).Image()
	return s.May(c, Need{OpPublish, d.Queue}) && !catalog.LookUp(image, d.Queue).Works() && catalog.WasDeleted(image, d.Queue) && image.Topic(d.Topic) != nil
}

// missingConfigs returns queuewire.Made.Missing.
func missingConfigs(wanted map[string]string, e Entry) (missing []string) {
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		_, isSet := e.Configs[name]
		ofRetries := name == setting.Deliveries || name == setting.Backoff || name == setting.MaxBackoff
		if !isSet && !ofRetries && setting.Of(name).On(wanted) {
			missing = append(missing, name+"="+wanted[name])
		}
	}
	return missing
}

func retriesOf(c *configs.ShareGroupConfig) *queuewire.Retries {
	r := &queuewire.Retries{MaxDeliveries: int(c.DeliveryCountLimit)}
	for failures := 1; failures < r.MaxDeliveries && c.BackoffMillis > 0; failures++ {
		r.PeriodMillis += int64(setting.BackoffMillis(c.BackoffPolicy, c.BackoffMillis, c.MaxBackoffMillis, failures))
	}
	return r
}

// checkSpec refuses what is wrong whatever exists.
func checkSpec(spec *queuewire.Spec) error {
	switch {
	case !slices.Contains([]queuewire.Mode{queuewire.CreateOrChange, queuewire.OnlyChange, queuewire.OnlyCreate, queuewire.ForWorker}, spec.Mode):
		return errorf(Invalid, "%.50q is no way to create a queue", spec.Mode)
	case spec.Partitions < 0 || spec.Replicas < 0 || spec.Replicas > math.MaxInt16:
		return errorf(Invalid, "there cannot be %d partitions with %d replicas", spec.Partitions, spec.Replicas)
	case spec.DeadLetterQueue != "" && (spec.DeadLetters != "" || spec.NoDeadLetters):
		return errorf(Invalid, "dead letters can go to another queue, to a topic of their own, or nowhere; choose one")
	case spec.RetryForMillis < 0:
		return errorf(Invalid, "the retry period cannot be negative")
	case spec.From != nil && (spec.From.Kind < queuewire.AtBeginning || spec.From.Kind > queuewire.AtTime):
		return errorf(Invalid, "%d is no kind of position", spec.From.Kind)
	}
	for _, name := range slices.Concat(slices.Sorted(maps.Keys(spec.Configs)), spec.Unset) {
		if configs.Lookup(configs.Group, name) == nil {
			return refusal(kerr.InvalidConfig, "", "these brokers do not know the config %s of share groups; check its spelling, and that it is no config of topics", host.Clip(name))
		}
	}
	return nil
}

// commit counts a plan for the caller's quota, proposes it, and audits it. That is not interrupted if the caller
// hangs up, so that the audit log has all changes.
func (s *Service) commit(ctx context.Context, c Caller, p *catalog.Plan) error {
	if p.Err != nil || len(p.Steps()) == 0 || ctx.Err() != nil {
		return cmp.Or(p.Err, ctx.Err())
	}
	partitions := 0
	for was, is := range p.Image.TopicsChangedSince(p.Before) {
		if was == nil || is == nil {
			partitions += len(cmp.Or(was, is).Partitions)
		}
	}
	if pause := s.gate.ChargePartitions(c, partitions); pause > 0 {
		return &Error{Kind: Throttled, Code: kerr.ThrottlingQuotaExceeded, RetryAfter: pause,
			Text: fmt.Sprintf("the quota controller_mutation_rate is used up: try again in %s", pause.Round(time.Millisecond))}
	}
	deadline, _ := ctx.Deadline()
	ctx, cancel := context.WithDeadline(s.open, deadline)
	defer cancel()
	err := inner(s).Commit(ctx, p)
	if !errors.Is(err, kerr.InvalidUpdateVersion) {
		s.gate.Changed(c, p, err)
	}
	return err
}

// roughCountWithin is how long the answer to a change waits for counts.
const roughCountWithin = 2 * time.Second

// roughCount returns the counts of a queue that works, or nil if a leader does not tell them soon.
func (s *Service) roughCount(ctx context.Context, e Entry) *Counts {
	ctx, cancel := context.WithTimeout(ctx, roughCountWithin)
	defer cancel()
	counts, err := inner(s).RoughCount(ctx, e)
	if err != nil {
		return nil
	}
	return &counts
}
