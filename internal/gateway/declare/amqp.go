package declare

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/files/rabbitdefs"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// declareAMQP does what an import does. A dry run also checks that the things exist which the entry needs.
func (s *Service) declareAMQP(ctx context.Context, c queueapi.Caller, e declared.Entry, m declared.Mode) (o declared.Outcome, _ error) {
	if !s.AMQP.Serving() {
		return o, errors.New("AMQP is off on this node; start it with --amqp")
	}
	o, err := s.AMQP.Declare(ctx, c, e, m)
	if err != nil || !m.DryRun || !o.Differs() || e.Absent {
		return o, err
	}
	for _, ref := range slices.Backward(e.Needs) {
		if !slices.Contains(m.Planned, ref) && !s.AMQP.Has(ref) {
			return o, fmt.Errorf("there is no %s in the file or the cluster", ref)
		}
	}
	if p, ok := e.Thing.(*declared.Policy); ok && s.appliesToQueues(p.OfRabbitMQ()) {
		o.Risks = policyRisks(p, o)
	}
	return o, nil
}

// policyRisks returns those of a policy that applies to queues which exist.
func policyRisks(p *declared.Policy, o declared.Outcome) []string {
	reachesOthers := slices.ContainsFunc(o.Changes, func(c declared.Change) bool {
		return c.What == "pattern" || c.What == "apply-to" || c.What == "priority"
	})
	if reachesOthers { // for these queues all its limits are new
		o.Changes = nil
		for key, value := range p.Definition {
			o.Compare(key, "", fmt.Sprint(value))
		}
	}
	o.GuardLimits("", "message-ttl", "expires", "max-length", "max-length-bytes", "max-age")
	slices.Sort(o.Risks)
	return o.Risks
}

func (s *Service) appliesToQueues(p *rabbitdefs.Policy) bool {
	// The dry run has checked the size of the pattern.
	return p.CompileStored() == nil && slices.ContainsFunc(s.AMQP.Queues(itself, p.VirtualHost), func(q amqp.Queue) bool {
		return q.Version != 0 && rabbitdefs.Choose([]*rabbitdefs.Policy{p}, q.Type(), q.VirtualHost, q.Name) != rabbitdefs.Choice{}
	})
}
