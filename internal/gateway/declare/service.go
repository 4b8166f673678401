package declare

import (
	"context"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/auth/scram"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/gateway/sns"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Service serves one node.
type Service struct {
	Queues        *queueapi.Service
	Image         func() *cluster.Image
	Configs       func() configs.BrokerConfig
	UsualReplicas func(*cluster.Image) int32
	AMQP          *amqp.Gateway
	SNS           *sns.Gateway // nil: SQS and SNS are off
	AWS           aws.Local    // without a caller
}

// Answer answers a call that has an apply.FileCall.
func (s *Service) Answer(ctx context.Context, c queueapi.Caller, call queuewire.Call) *queuewire.Answer {
	var asked apply.FileCall
	var answer apply.FileAnswer
	var text []byte
	err := declared.DecodeJSON(call.File, &asked)
	if err == nil {
		answer, err = s.answer(ctx, c, &asked)
	}
	if err == nil {
		text, err = json.Marshal(answer)
	}
	if err != nil {
		return &queuewire.Answer{Failure: queueapi.FailureOf(queueapi.ErrorOf(err, queueapi.Invalid))}
	}
	return &queuewire.Answer{File: text}
}

var errOneThing = errors.New("a call declares exactly one thing")

var alterCluster = queueapi.Need{Op: queueapi.OpAlterCluster}

func (s *Service) answer(ctx context.Context, c queueapi.Caller, call *apply.FileCall) (a apply.FileAnswer, _ error) {
	ctx, end, err := s.Queues.Begin(ctx)
	if err != nil {
		return a, err
	}
	defer end()
	if err := s.Queues.Recent(ctx); err != nil {
		return a, err
	}
	switch {
	case call.Export:
		return s.export(ctx, c, call)
	case call.Lifetimes != nil:
		a.Lifetimes, err = s.lifetimes(ctx, c, call.Lifetimes)
		return a, err
	case call.Covered != "":
		return s.covered(c, call.Covered)
	case call.Replicas:
		return apply.FileAnswer{Replicas: int16(s.UsualReplicas(s.Image()))}, nil
	case call.User != "":
		return s.checkPassword(c, call)
	case call.Applied != "":
		return a, s.remember(ctx, c, call.Applied)
	case call.Extras != nil && len(call.Extras.Entries()) == 1:
		return apply.FileAnswer{Extras: s.extras(ctx, c, call.Extras.Entries()[0])}, nil
	case call.Preview != nil:
		a.Harm, err = s.preview(ctx, c, call.Preview)
		return a, err
	case call.Policies != nil:
		return a, s.changePolicies(ctx, c, call.Policies)
	case call.Entry == nil || len(call.Entry.Entries()) != 1:
		return a, errOneThing
	}
	a.Outcome, err = s.declare(ctx, c, call.Entry.Entries()[0], call.Mode)
	if err == nil && call.DryRun {
		err = s.addRisks(ctx, c, call.Entry, &a.Outcome)
	}
	if err == nil && call.DryRun && a.Outcome.Result == declared.Deleted {
		err = s.addContents(ctx, c, call.Entry.Entries()[0], &a.Outcome)
	}
	return a, err
}

// checkPassword is only for callers who could also set the password.
func (s *Service) checkPassword(c queueapi.Caller, call *apply.FileCall) (a apply.FileAnswer, _ error) {
	if err := s.Queues.Allow(c, alterCluster); err != nil {
		return a, err
	}
	a.Salts = map[scram.Mechanism]apply.Salt{}
	matching := 0
	for _, has := range s.Image().Credentials(call.User) {
		a.Salts[has.Mechanism] = apply.Salt{Salt: has.Salt, Iterations: has.Iterations}
		given := scram.NewCredential(has.Mechanism, call.Salted[has.Mechanism], has.Salt, has.Iterations)
		matching += subtle.ConstantTimeCompare(given.StoredKey, has.StoredKey)
	}
	a.Matches = matching == len(scram.Mechanisms) // an interrupted run may have set only one
	return a, nil
}

func (s *Service) declare(ctx context.Context, c queueapi.Caller, e declared.Entry, m declared.Mode) (none declared.Outcome, _ error) {
	switch t := e.Thing.(type) {
	case *declared.Topic:
		if t.Absent && m.DryRun { // DeleteTopics has no dry run
			return t.Outcome(true), s.Queues.Allow(c, queueapi.Need{Op: queueapi.OpDelete, Queue: queueapi.Queue{Topic: t.Name}})
		}
	case *declared.Schedule:
		return s.declareSchedule(ctx, c, t, m)
	case *declared.SQSQueue:
		return s.inRegion(c, t.Region, func(l aws.Local) (declared.Outcome, error) { return s.SNS.SQS.Declare(ctx, l, t, m) })
	case *declared.SNSTopic:
		return s.inRegion(c, t.Region, func(l aws.Local) (declared.Outcome, error) { return s.SNS.DeclareTopic(ctx, l, t, m) })
	case *declared.Subscription:
		return s.inRegion(c, t.Region, func(l aws.Local) (declared.Outcome, error) { return s.SNS.DeclareSubscription(ctx, l, t, m) })
	case *declared.VirtualHost, *declared.Policy, *declared.Exchange, *declared.AMQPQueue, *declared.Binding:
		return s.declareAMQP(ctx, c, e, m)
	}
	return none, fmt.Errorf("a %s is declared with Kafka's requests", e.Kind)
}

func (s *Service) inRegion(c queueapi.Caller, region string, declare func(aws.Local) (declared.Outcome, error)) (none declared.Outcome, _ error) {
	switch {
	case s.SNS == nil:
		return none, errors.New("SQS and SNS are off on this node; start it with --sqs")
	case region != "" && !aws.IsRegion(region):
		return none, errors.New("region: write it as us-east-1")
	}
	l := s.AWS
	l.Caller, l.Region = c, region
	return declare(l)
}
