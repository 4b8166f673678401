package declare

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

var errAMQPOff = errors.New("AMQP is off on this node; start it with --amqp")

// declareAMQP does what an import does. A dry run also checks that the things exist which the entry needs.
func (s *Service) declareAMQP(ctx context.Context, c queueapi.Caller, e declared.Entry, m declared.Mode) (o declared.Outcome, _ error) {
	if !s.AMQP.Serving() {
		return o, errAMQPOff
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
	return o, nil
}

// changePolicies applies the entries of several policies in one step.
func (s *Service) changePolicies(ctx context.Context, c queueapi.Caller, entries []*declared.Policy) error {
	if !s.AMQP.Serving() {
		return errAMQPOff
	}
	_, err := s.AMQP.ChangePolicies(ctx, c, s.AMQP.ChangesOfEntries(entries), false)
	return err
}
