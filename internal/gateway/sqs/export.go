package sqs

import (
	"context"
	"maps"

	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Export returns a queue as a file declares it, and what that entry would create. It returns nil if SQS has neither made
// the queue nor stored anything for it, and an error if SQS cannot create one with its name. The caller checks the rights.
//
// An attribute that stands for configs is kept only if fits accepts these. Other protocols can set what SQS shows only
// roughly, such as a time to live of 1500 ms.
func Export(ctx context.Context, queues *queueapi.Service, l aws.Local, e queueapi.Entry, fits func(configs map[string]string) bool) (_ *declared.SQSQueue, made queuewire.Spec, _ error) {
	out := &declared.SQSQueue{}
	out.Region, out.Name = l.Home.Split(e.FullName().Name, "")
	l.Region = out.Region
	l.Caller = queueapi.Itself("") // a redrive policy is checked as if it were set
	r := request{l.Request(ctx), &Gateway{queues: queues}}
	q := r.lookUp(e.FullName().Name)
	if q == nil || q.Queue != e.Key() || q.version == 0 {
		return nil, made, nil
	}
	if !q.rules.LimitAtTake && q.stored.Created == 0 && len(q.stored.Attributes)+len(q.stored.Tags) == 0 {
		return nil, made, nil
	}
	made = Spec(q.Queue, q.FIFO)
	out.Attributes = declared.Texts{}
	out.Tags = q.stored.Tags
	for name, value := range r.attributesOf(q) {
		if value == "" || value == attributes[name].initial || name == attrKeyPeriod && value == defaultKeyPeriod {
			continue
		}
		set, err := r.parseAttributes(q.Name, map[string]string{name: value})
		if err == nil && (len(set.configs) == 0 || fits(set.configs)) {
			out.Attributes[name] = value
			maps.Copy(made.Configs, set.configs)
		}
	}
	if out.Attributes[attrScope] != "messageGroup" { // SQS refuses it then, and it has no effect
		delete(out.Attributes, attrThroughput)
	}
	return out, made, checkName(out.Name, q.FIFO)
}
