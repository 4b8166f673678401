package broker

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/mirror/mirrorplan"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
)

// mirrorCall is a call of `fanfold mirror` while it is answered.
type mirrorCall struct {
	*mirrorwire.Call
	gate   *gate
	caller queue.Caller
	may    access
}

// answerMirrorCall returns the answer, which may be a failure.
func (c *conn) answerMirrorCall(ctx context.Context, k *call, asked *mirrorwire.Call) *mirrorwire.Answer {
	ctx, cancel := context.WithTimeout(ctx, mirrorwire.AnswerWithin)
	defer cancel()
	m := mirrorCall{Call: asked, gate: &gate{srv: c.srv}, caller: c.caller(k), may: c.access()}
	a := &mirrorwire.Answer{}
	var err error
	switch {
	case asked.List != nil:
		m.list(a)
	case asked.StoreExport != nil:
		err = m.storeExport(ctx)
	case asked.ReadExport != nil:
		a.Export, err = m.readExport(ctx)
	case asked.ReadApplied:
		a.Applied, err = m.readApplied(ctx)
	case asked.StoreApplied != nil:
		err = m.storeApplied(ctx)
	case asked.MarkDeleted != nil:
		err = m.markDeleted(ctx)
	case asked.Remove != nil:
		err = m.remove(ctx)
	case asked.Queues != nil:
		a.Queues, err = m.queues(ctx)
	case asked.Follow != nil:
		a.Mirrors, err = m.follow(ctx)
	case asked.Report != nil:
		a.Mirrors, err = m.report(ctx)
	default:
		a.Mirrors, err = m.promote(ctx)
	}
	a.Failure = mirrorwire.FailureOf(err)
	a.NowMillis = c.srv.host.Now().UnixMilli()
	return a
}

// mirrorPageBytes is about how large the states of a page may be.
const mirrorPageBytes = 1 << 20

func (m *mirrorCall) list(a *mirrorwire.Answer) {
	image := m.gate.srv.node.Image()
	a.KeepsExports = mirrorplan.KeepsExports(image)
	a.KeepsAncestry = mirrorplan.KeepsAncestry(image)
	a.ReplacesJobs = mirrorplan.ReplacesJobs(image)
	a.KeepsApplied = mirrorplan.KeepsApplied(image)
	bytes := 0
	for key, d := range image.Definitions(mirrorwire.StatePrefix + m.List.Topic) {
		name := strings.TrimPrefix(key, mirrorwire.StatePrefix)
		if name <= m.List.After || m.List.Topic != "" && name != m.List.Topic || !m.may.may(acl.Describe, acl.Topic, name) {
			continue
		}
		if len(a.Mirrors) == mirrorwire.MaxTopics || bytes > mirrorPageBytes {
			a.More = true
			return
		}
		bytes += len(d.Value)
		a.Mirrors = append(a.Mirrors, m.shown(image, image.Topic(name)))
	}
}

// shown returns a mirror without the names and configs that the caller may not see.
func (m *mirrorCall) shown(image *cluster.Image, t *cluster.Topic) mirrorwire.Mirror {
	found, _ := mirrorplan.Find(image, t)
	p := &found.Progress
	if !m.may.may(acl.DescribeConfigs, acl.Topic, t.Name) {
		found.Configs = nil
	}
	p.Left = slices.DeleteFunc(p.Left, func(l mirrorwire.Left) bool { return !m.may.may(acl.Describe, acl.Topic, l.Topic) })
	p.Groups = slices.DeleteFunc(p.Groups, func(g mirrorwire.Group) bool { return !m.may.may(acl.Describe, acl.Group, g.Name) })
	for i := range p.Queues { // a queue stays in the list, so that no promotion leaves it behind
		q := &p.Queues[i]
		if !m.may.may(acl.DescribeConfigs, acl.Group, q.Group) {
			q.Configs = nil
		}
		if !m.may.may(acl.Describe, acl.Group, q.Group) {
			q.Group = ""
		}
	}
	return found
}

// change plans n topics on the current metadata, and proposes the steps. one returns the name of its topic. If whole is
// set, one refusal ends the call. It plans again if another call has changed one of the mirrors first.
func (m *mirrorCall) change(ctx context.Context, n int, whole bool, one func(p *mirrorplan.Plan, i int) (string, error)) ([]mirrorwire.Mirror, *catalog.Plan, error) {
	s := m.gate.srv
	for {
		image, err := s.host.CurrentImage(ctx)
		if err != nil {
			return nil, nil, err
		}
		p := &mirrorplan.Plan{Plan: catalog.NewPlan(image), Host: s.host, Configs: s.node.Configs(), NowMillis: s.host.Now().UnixMilli()}
		mirrors := make([]mirrorwire.Mirror, n)
		for i := range mirrors {
			name, err := one(p, i)
			switch {
			case err == nil:
				mirrors[i] = m.shown(p.Image, p.Image.Topic(name))
			case whole:
				return nil, nil, err
			default:
				mirrors[i] = mirrorwire.Mirror{Topic: name, Failure: mirrorwire.FailureOf(err)}
			}
		}
		if m.DryRun || len(p.Steps()) == 0 {
			return mirrors, catalog.NewPlan(image), nil
		}
		_, err = s.change(ctx, p.Command())
		if !errors.Is(err, kerr.InvalidUpdateVersion) && !errors.Is(err, kerr.TopicAlreadyExists) && !errors.Is(err, kerr.InvalidPartitions) {
			return mirrors, p.Plan, err
		}
	}
}

func (m *mirrorCall) follow(ctx context.Context) ([]mirrorwire.Mirror, error) {
	s := m.gate.srv
	refusals := wait.Each(m.Follow, proposalsInParallel, func(f mirrorwire.Follow) error { return m.mayFollow(ctx, f.Topic) })
	placed := s.placeAlone(ctx)
	defer placed()
	mirrors, p, err := m.change(ctx, len(m.Follow), false, func(p *mirrorplan.Plan, i int) (string, error) {
		f := &m.Follow[i]
		if refusals[i] != nil {
			return f.Topic, refusals[i]
		}
		if err := m.charge(p.Image.Topic(f.Topic), len(f.Starts)); err != nil {
			return f.Topic, err
		}
		return f.Topic, p.Follow(f)
	})
	if p != nil {
		m.gate.Changed(m.caller, p, err)
	}
	return mirrors, err
}

// mayFollow checks the rights for a mirror, and that no records are in its way.
func (m *mirrorCall) mayFollow(ctx context.Context, topic string) error {
	s := m.gate.srv
	for _, op := range []acl.Operation{acl.Alter, acl.AlterConfigs, acl.Write, acl.Read, acl.Delete} {
		if err := m.may.check(op, acl.Topic, topic); err != nil {
			return err
		}
	}
	image, err := s.host.CurrentImage(ctx)
	if err != nil {
		return err
	}
	t := image.Topic(topic)
	if t == nil && m.may.mayCluster(acl.Create) {
		return nil
	}
	if t == nil {
		return m.may.check(acl.Create, acl.Topic, topic)
	}
	if _, found := mirrorplan.Find(image, t); found {
		return nil
	}
	// A record that comes after this look is found by the mirror, which compares its copy with the source.
	ctx, cancel := context.WithTimeout(ctx, mirrorwire.AnswerWithin/2)
	defer cancel()
	ends, _, err := s.queues.Offsets(ctx, t, queuewire.Position{Kind: queuewire.AtEnd})
	if err == nil && slices.Max(ends) > 0 {
		return protocol.Errorf(kerr.TopicAlreadyExists, "it exists here, and has had records of its own: leave it out, or delete it here if those records are not needed")
	}
	return err
}

// charge counts new partitions for the caller's quota. t may be nil.
func (m *mirrorCall) charge(t *cluster.Topic, partitions int) error {
	if t != nil {
		partitions -= len(t.Partitions)
	}
	if m.DryRun || m.gate.ChargePartitions(m.caller, max(partitions, 0)) == 0 {
		return nil
	}
	return protocol.Errorf(kerr.ThrottlingQuotaExceeded, "the quota controller_mutation_rate is exceeded for now")
}

// alterable returns a topic whose mirror the caller may change.
func (m *mirrorCall) alterable(image *cluster.Image, id cluster.TopicID) (*cluster.Topic, error) {
	t, err := host.TopicByID(image, id)
	if err != nil {
		return nil, err
	}
	if !m.may.may(acl.Describe, acl.Topic, t.Name) {
		return nil, protocol.Errorf(kerr.TopicAuthorizationFailed, "%s may not describe the topic with the id %s", host.Clip(m.caller.Principal.String()), id)
	}
	return t, m.may.check(acl.Alter, acl.Topic, t.Name)
}

// report is not in the audit log: it comes every few seconds, and changes nothing for clients.
func (m *mirrorCall) report(ctx context.Context) ([]mirrorwire.Mirror, error) {
	mirrors, _, err := m.change(ctx, len(m.Report), false, func(p *mirrorplan.Plan, i int) (string, error) {
		t, err := m.alterable(p.Image, m.Report[i].ID)
		if err != nil {
			return "", err
		}
		return t.Name, p.Report(t, &m.Report[i])
	})
	return mirrors, err
}

func (m *mirrorCall) promote(ctx context.Context) ([]mirrorwire.Mirror, error) {
	mirrors, p, err := m.change(ctx, len(m.Promote), true, func(p *mirrorplan.Plan, i int) (string, error) {
		t, err := m.alterable(p.Image, m.Promote[i].ID)
		if err != nil {
			return "", err
		}
		return t.Name, p.Promote(t, &m.Promote[i])
	})
	if p == nil || m.DryRun {
		return mirrors, err
	}
	for name := range p.Image.MirrorsChangedSince(p.Before) {
		m.gate.auditChange(m.caller, "PromoteMirror", topic(name), "", err)
	}
	if err == nil {
		m.gate.srv.queues.Spread(ctx) // a producer that starts now must not be refused by a node that lags
	}
	return mirrors, err
}
