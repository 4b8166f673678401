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
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
)

// Declaration describes a queue that a gateway wants to create or change, together with the gateway's definitions for it.
//
// A new queue gets only the listed configs and the defaults. It owns its topic if the topic is new too. If the
// topic is left over from a deleted queue, the new queue starts at the end.
type Declaration struct {
	queuewire.Spec
	// Name, if set, is stored with a new queue, because it cannot always be recovered from the topic's name.
	Name Name
	// Empty makes a new queue start at the end of an existing topic that it has not used before.
	Empty bool
	// Of, if set, restricts queuewire.OnlyChange to this queue, and excludes a later queue with the same name.
	Of Entry
	// TargetAllowed skips the permission check for the dead-letter route, because another, authorized user chose that route.
	TargetAllowed bool

	// Definitions are applied atomically with the queue, unless the mode leaves the queue unchanged. The queue is
	// added to their owners. Needs lists the permissions that they require. If a definition's version is not the
	// expected one, the error is [Outdated].
	Definitions []Change
	Needs       []Need
}

// Create creates a queue and its dead-letter topic, or applies the spec's settings to an existing queue. It is
// atomic: even after an error, either the whole change has been made or none of it.
func (s *Service) Create(ctx context.Context, c Caller, spec queuewire.Spec) (*queuewire.Made, error) {
	_, made, err := s.create(ctx, c, Declaration{Spec: spec}, false)
	return made, err
}

// Declare is Create for a gateway, and also returns the queue. It checks no permissions if the queue stays
// unchanged, so the gateway must authorize the caller first. Warnings are logged, because the gateways' protocols
// cannot return them.
func (s *Service) Declare(ctx context.Context, c Caller, d Declaration) (Entry, *queuewire.Made, error) {
	e, made, err := s.create(ctx, c, d, true)
	if err == nil && !d.DryRun && len(made.Notes) > 0 {
		s.queues.Log().Warn("a queue is not quite as it was declared", "topic", d.Topic, "group", d.Group, "cause", strings.Join(made.Notes, "; also, "))
	}
	return e, made, err
}

// changeTimeout is the timeout for creating, changing or deleting a queue.
const changeTimeout = queue.AdminWait

// beginChange validates the queue's names, registers the call and applies changeTimeout. If it succeeds, the
// caller must call end.
func (s *Service) beginChange(ctx context.Context, q Queue) (_ context.Context, end func(), _ error) {
	if err := checkNames(q); err != nil {
		return nil, nil, err
	}
	if err := s.begin(); err != nil {
		return nil, nil, err
	}
	ctx, stop := s.untilClose(ctx)
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	return ctx, func() {
		cancel()
		stop()
		s.calls.Done()
	}, nil
}

func (s *Service) create(ctx context.Context, c Caller, d Declaration, fromGateway bool) (Entry, *queuewire.Made, error) {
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
	if !fromGateway {
		if err := s.Allow(c, Need{OpCount, d.Queue}); err != nil {
			return Entry{}, nil, err
		}
	}
	var m *queuePlanner
	err = queue.Replan(ctx, func() error {
		image, err := s.queues.CurrentImage(ctx)
		if err != nil {
			return err
		}
		m = &queuePlanner{Plan: catalog.NewPlan(image), s: s, caller: c, d: d, fromGateway: fromGateway}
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
	if d.Mode == queuewire.OnlyCreate && !fromGateway && e.Works() && (m.made.Existed || !d.DryRun) {
		m.made.Retries = retriesOf(&s.queues.Effective(d.Queue, e.Configs).Share)
		if m.made.Existed {
			m.made.Missing = s.missingConfigs(d.Configs, e)
			if r := m.made.Retries; r.MaxDeliveries >= 0 && r.PeriodMillis < d.RetryForMillis {
				m.made.MissingRetryMillis = d.RetryForMillis
			}
		}
	}
	if !d.DryRun {
		if m.made.Removes != nil { // log the count, because SQS and older clients cannot show it
			s.queues.Log().Warn("a change of a queue's settings removes jobs", "topic", d.Topic, "group", d.Group, "removes", m.made.Removes.String())
		}
		if m.made.RunsEarly != nil {
			s.queues.Log().Warn("turning delays off runs jobs early", "topic", d.Topic, "group", d.Group, "jobs", m.made.RunsEarly.String())
		}
		s.queues.AwaitEffects(ctx, m.Plan)
		m.resumePush(ctx, e)
		if !fromGateway && !m.made.Existed && e.Works() && e.Start != nil {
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

// isProducerOfDeleted reports whether a caller with only the permission to publish is asking for a queue that was
// deleted while its topic was kept. After a plain authorization error, that caller would publish jobs that no
// queue receives.
func (s *Service) isProducerOfDeleted(c Caller, d *Declaration) bool {
	if d.Mode != queuewire.OnlyCreate || !d.KeepDeleted || d.Group != d.Topic || s.May(c, Need{OpCount, d.Queue}) {
		return false
	}
	image := s.queues.Image()
	return s.May(c, Need{OpPublish, d.Queue}) && !catalog.LookUp(image, d.Queue).Works() && catalog.WasDeleted(image, d.Queue) && image.Topic(d.Topic) != nil
}

// missingConfigs lists the requested configs that an existing queue does not have. See queuewire.Made.Missing.
func (s *Service) missingConfigs(wanted map[string]string, e Entry) (missing []string) {
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		_, isSet := e.Configs[name]
		differs := (isSet || setting.Of(name).On(wanted)) && !s.queues.HasConfig(e.Configs, name, wanted[name])
		ofRetries := name == setting.Deliveries || name == setting.Backoff || name == setting.MaxBackoff
		if differs && !ofRetries {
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

// checkSpec performs the validation that does not depend on the cluster's state.
func checkSpec(spec *queuewire.Spec) error {
	switch {
	case !slices.Contains([]queuewire.Mode{queuewire.CreateOrChange, queuewire.OnlyChange, queuewire.OnlyCreate, queuewire.ForWorker}, spec.Mode):
		return errorf(Invalid, "%.50q is not a valid mode for creating a queue", spec.Mode)
	case spec.Partitions < 0 || spec.Replicas < 0 || spec.Replicas > math.MaxInt16:
		return errorf(Invalid, "there cannot be %d partitions with %d replicas", spec.Partitions, spec.Replicas)
	case spec.DeadLetterQueue != "" && (spec.DeadLetters != "" || spec.NoDeadLetters):
		return errorf(Invalid, "dead letters can go to another queue, to a topic of their own, or nowhere; choose one")
	case spec.RetryForMillis < 0:
		return errorf(Invalid, "the retry period cannot be negative")
	case spec.From != nil && (spec.From.Kind < queuewire.AtBeginning || spec.From.Kind > queuewire.AtTime):
		return errorf(Invalid, "%d is not a valid kind of position", spec.From.Kind)
	}
	for _, name := range slices.Concat(slices.Sorted(maps.Keys(spec.Configs)), spec.Unset) {
		if configs.Lookup(configs.Group, name) == nil {
			return refusal(kerr.InvalidConfig, "", "these brokers do not know the config %s of share groups; check its spelling, and that it is not a topic config", host.Clip(name))
		}
	}
	return nil
}

// commit charges a plan to the caller's quota, proposes it, and writes the audit log. It continues if the caller
// disconnects, so that the audit log misses no change.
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
			Text: fmt.Sprintf("the quota controller_mutation_rate is exceeded: try again in %s", pause.Round(time.Millisecond))}
	}
	deadline, _ := ctx.Deadline()
	ctx, cancel := context.WithDeadline(s.open, deadline)
	defer cancel()
	err := s.queues.Commit(ctx, p)
	if !errors.Is(err, kerr.InvalidUpdateVersion) {
		s.gate.Changed(c, p, err)
	}
	return err
}

// roughCountTimeout is how long the response to a change waits for job counts.
const roughCountTimeout = 2 * time.Second

// roughCount returns the job counts of a queue, or nil if a leader does not respond in time. The queue must have a topic.
func (s *Service) roughCount(ctx context.Context, e Entry) *Counts {
	ctx, cancel := context.WithTimeout(ctx, roughCountTimeout)
	defer cancel()
	counts, err := s.queues.RoughCount(ctx, e)
	if err != nil {
		return nil
	}
	return &counts
}
