package broker

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/mirror/mirrorplan"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/protocol"
)

// commit plans one change on the current metadata, and proposes it. It plans again if another call comes first. The
// result is nil if nothing was proposed.
func (m *mirrorCall) commit(ctx context.Context, plan func(*mirrorplan.Plan) error) (*catalog.Plan, error) {
	s := m.gate.srv
	for {
		image, err := s.host.CurrentImage(ctx)
		if err != nil {
			return nil, err
		}
		p := &mirrorplan.Plan{Plan: catalog.NewPlan(image), NowMillis: s.host.Now().UnixMilli()}
		if err := plan(p); err != nil || m.DryRun || len(p.Steps()) == 0 {
			return nil, err
		}
		if _, err := s.change(ctx, p.Command()); !errors.Is(err, kerr.InvalidUpdateVersion) {
			return p.Plan, err
		}
	}
}

// mayUseExports logs no refusal, because the permission is optional and every mirror tries it.
func (m *mirrorCall) mayUseExports() error {
	if m.may.mayCluster(acl.Alter) {
		return nil
	}
	return protocol.Errorf(kerr.ClusterAuthorizationFailed, "storing or reading a source's export needs the permission to alter the cluster")
}

// storeExport needs the permission that also grants ACLs, because whoever promotes applies the export with their own permissions.
func (m *mirrorCall) storeExport(ctx context.Context) error {
	if err := m.mayUseExports(); err != nil {
		return err
	}
	p, err := m.commit(ctx, func(p *mirrorplan.Plan) error { return p.StoreExport(m.StoreExport) })
	if p != nil && len(m.StoreExport.Data) > 0 {
		m.gate.auditChange(m.caller, "StoreMirrorExport", "cluster", "", err)
	}
	return err
}

// readExport needs the same permission, because an export describes all topics, and has the jobs of schedules.
// Anybody may learn whether there is one, so that a promotion does not skip it in silence.
func (m *mirrorCall) readExport(ctx context.Context) (*mirrorwire.ExportPart, error) {
	image, err := m.gate.srv.host.CurrentImage(ctx)
	if err != nil {
		return nil, err
	}
	part, err := mirrorplan.ReadExport(image, m.ReadExport.Cluster, m.ReadExport.Number)
	if denied := m.mayUseExports(); part != nil && denied != nil {
		return nil, denied
	}
	return part, err
}

func (m *mirrorCall) readApplied(ctx context.Context) ([]mirrorwire.Applied, error) {
	if err := m.mayUseExports(); err != nil {
		return nil, err
	}
	image, err := m.gate.srv.host.CurrentImage(ctx)
	if err != nil {
		return nil, err
	}
	return mirrorplan.ReadApplied(image)
}

// storeApplied needs the same permission as storeExport, because the next promotion may replace a recorded definition.
func (m *mirrorCall) storeApplied(ctx context.Context) error {
	if err := m.mayUseExports(); err != nil {
		return err
	}
	_, err := m.commit(ctx, func(p *mirrorplan.Plan) error { return p.StoreApplied(m.StoreApplied) })
	return err
}

// markDeleted gives a mirror the mark of a queue that the source has deleted.
func (m *mirrorCall) markDeleted(ctx context.Context) error {
	p, err := m.commit(ctx, func(p *mirrorplan.Plan) error {
		t, err := m.alterable(p.Image, m.MarkDeleted.Topic)
		if err != nil {
			return err
		}
		if err := m.may.check(acl.Delete, acl.Group, m.MarkDeleted.Group); err != nil {
			return err
		}
		if !p.Image.IsMirror(t.Name) {
			return protocol.Errorf(kerr.InvalidTopicException, "topic %q is not a mirror, or has been promoted", t.Name)
		}
		p.MarkDeleted(t, m.MarkDeleted.Group)
		return p.Err
	})
	if p != nil {
		m.gate.Changed(m.caller, p, err)
	}
	return err
}

// remove deletes the copy of a temporary queue.
func (m *mirrorCall) remove(ctx context.Context) error {
	p, err := m.commit(ctx, func(p *mirrorplan.Plan) error {
		t, err := m.alterable(p.Image, *m.Remove)
		if err != nil {
			return err
		}
		if err := m.may.check(acl.Delete, acl.Topic, t.Name); err != nil {
			return err
		}
		if err := m.may.check(acl.Delete, acl.Group, t.Name); err != nil {
			return err
		}
		if _, err := m.gate.srv.deletable(&kmsg.DeleteTopicsRequestTopic{TopicID: t.ID}); err != nil {
			return err
		}
		return p.Remove(t)
	})
	if p != nil {
		m.gate.Changed(m.caller, p, err)
	}
	return err
}
