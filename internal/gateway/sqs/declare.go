package sqs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Declare applies an entry of a file, with the actions that a client would call.
func (g *Gateway) Declare(ctx context.Context, l aws.Local, wanted *declared.SQSQueue, m declared.Mode) (o declared.Outcome, _ error) {
	given := map[string]string{}
	if strings.HasSuffix(wanted.Name, fifoSuffix) {
		given[attrFIFO] = "true"
	}
	maps.Copy(given, wanted.Attributes)
	r := request{l.Request(ctx), g}
	name := r.FullName(wanted.Name)
	params := slices.Concat(aws.MapParams(given, "Attribute", "Name", "Value"), aws.MapParams(wanted.Tags, "Tag", "Key", "Value"))
	r.Request = l.Request(ctx, append(params, "QueueName", wanted.Name, "QueueUrl", r.urlOf(l.BaseURL, name))...)
	q, err := r.find(name, queueapi.OpDescribe)
	if err != nil && !errors.Is(err, ErrNoQueue) {
		return o, err
	}
	o = wanted.Outcome(err == nil)
	op, change := queueapi.OpDelete, r.deleteQueue
	switch o.Result {
	case declared.Absent:
		return o, nil
	case declared.Created:
		op, change = queueapi.OpCreate, r.createQueue
		err = r.checkNew(ctx, wanted, m)
	case declared.Exists:
		op, change = queueapi.OpConfigure, r.setAttributesAndTags
		err = r.compareDeclared(&o, q, m)
	}
	if err == nil && o.Differs() {
		err = g.queues.Allow(l.Caller, queueapi.Need{Op: op, Queue: QueueOf(name)})
	}
	if err != nil {
		return o, err
	}
	return m.Do(o, change)
}

// parseDeclared is parseAttributes with suggestions, and for a dead-letter queue that may be only planned.
func (r request) parseDeclared(queue string, m declared.Mode) (*settings, error) {
	given := r.givenAttributes()
	for name := range given {
		if _, known := attributes[name]; !known {
			return nil, fmt.Errorf("there is no attribute %.100s%s", name, declared.Suggest(name, slices.Sorted(maps.Keys(attributes))))
		}
	}
	redrive, planned := given[attrRedrive], m.Plans(declared.KindQueue)
	if planned {
		delete(given, attrRedrive)
	}
	set, err := r.parseAttributes(queue, given)
	if err == nil && planned {
		var target string
		set.values[attrRedrive] = redrive
		_, target, err = r.readRedrive(queue, redrive)
		err = cmp.Or(err, checkSameType(queue, strings.HasSuffix(target, fifoSuffix), redrive))
	}
	return set, cmp.Or(r.Err(), err, checkTags(r.givenTags()))
}

func (r request) checkNew(ctx context.Context, wanted *declared.SQSQueue, m declared.Mode) error {
	name, fifo := r.FullName(wanted.Name), strings.HasSuffix(wanted.Name, fifoSuffix)
	set, err := r.parseDeclared(name, m)
	if err = cmp.Or(checkName(wanted.Name, fifo), err); err != nil {
		return err
	}
	if _, err := newStored(set, nil, time.Time{}); err != nil || !m.DryRun {
		return err
	}
	d := queueapi.Declaration{Spec: Spec(QueueOf(name), fifo)}
	d.DryRun = true
	maps.Copy(d.Configs, set.configs)
	_, _, err = r.queues.Declare(ctx, r.Caller, d)
	return err
}

func (r request) compareDeclared(o *declared.Outcome, q *Queue, m declared.Mode) error {
	set, err := r.parseDeclared(q.Name, m)
	if err != nil {
		return err
	}
	has := r.attributesOf(q)
	has[attrKeyPeriod] = cmp.Or(has[attrKeyPeriod], defaultKeyPeriod)
	o.CompareAll("", has, set.values, sameJSON)
	o.CompareAll("tag ", q.stored.Tags, r.givenTags(), nil)
	return set.keep(&stored{Attributes: maps.Clone(q.stored.Attributes)}, q.scope())
}

func (r request) setAttributesAndTags() (err error) {
	if len(r.givenAttributes()) > 0 {
		err = r.setAttributes()
	}
	if err == nil && len(r.givenTags()) > 0 {
		err = r.tag()
	}
	return err
}
