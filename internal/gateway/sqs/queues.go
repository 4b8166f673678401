package sqs

import (
	"cmp"
	"encoding/base64"
	"errors"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

const maxQueueName = 80

// Spec returns a queue with the defaults of SQS.
func Spec(q queueapi.Queue, fifo bool) queuewire.Spec {
	return queuewire.Spec{Queue: q, Configs: defaultConfigs(fifo), TopicConfigs: maps.Clone(topicConfigs)}
}

func defaultConfigs(fifo bool) map[string]string {
	c := map[string]string{
		setting.Visibility: "30000", setting.Deliveries: "-1", setting.LimitAt: "take", setting.DeadLettersTo: setting.ToQueue,
		setting.TTL: "345600000", setting.OnExpiry: "drop", setting.MaxLocks: setting.NewMaxLocks,
		setting.Paced: "false", setting.Backoff: "0", setting.Delays: "true", setting.Fair: "true",
	}
	if fifo {
		c[setting.Order], c[setting.DedupWindow] = "key", "300000"
	} else {
		c[setting.TTLFrom] = "published"
	}
	return c
}

// topicConfigs let deleted messages leave the disk soon. Only whole segments go.
var topicConfigs = map[string]string{setting.DeleteFinished: "true", "segment.bytes": strconv.Itoa(64 << 20)}

func checkName(name string, fifo bool) error {
	base, suffixed := strings.CutSuffix(name, fifoSuffix)
	switch valid := aws.IsName(base, maxQueueName) && len(name) <= maxQueueName; {
	case name == "":
		return missing("QueueName")
	case fifo && (!valid || !suffixed):
		return invalidValue.Errorf("The name of a FIFO queue can only include alphanumeric characters, hyphens, or underscores, must end with .fifo suffix and be 1 to 80 in length.")
	case !fifo && (!valid || suffixed):
		return invalidValue.Errorf("Can only include alphanumeric characters, hyphens, or underscores. 1 to 80 in length")
	}
	return nil
}

func (r request) createQueue() error {
	name, given, tags := r.Text("QueueName"), r.givenAttributes(), r.TextMap("tags", "Tag", "Key", "Value")
	if len(tags) == 0 {
		tags = r.givenTags()
	}
	fifo := strings.EqualFold(given[attrFIFO], "true")
	if !fifo && strings.EqualFold(given[attrFIFO], "false") {
		delete(given, attrFIFO)
	}
	if err := cmp.Or(r.Err(), r.notAtQueue(), checkName(name, fifo), checkTags(tags)); err != nil {
		return err
	}
	name = r.FullName(name)
	if err := r.queues.Allow(r.Caller, queueapi.Need{Op: queueapi.OpCreate, Queue: QueueOf(name)}); err != nil {
		return err
	}
	set, err := r.parseAttributes(name, given)
	if err == nil {
		err = untilCurrent(func() error { return r.create(name, set, tags) })
	}
	r.Out.Text("QueueUrl", r.urlOf(r.BaseURL(), name))
	return err
}

func newStored(set *settings, tags map[string]string, now time.Time) (stored, error) {
	s := stored{Created: now.Unix(), Modified: now.Unix(), Attributes: map[string]string{}, Tags: tags}
	return s, set.keep(&s, "queue")
}

// create makes a queue with its definition, or compares the attributes with those of the queue that exists.
func (r request) create(name string, set *settings, tags map[string]string) error {
	s, refusal := newStored(set, tags, r.queues.Now())
	mark, marked := r.queues.Definitions().Get(deletedKey + name)
	if marked && r.isRecent(mark) {
		refusal = queueDeletedRecently.Errorf("You must wait %g seconds after deleting a queue before you can create another with the same name.", r.pause.Seconds())
	}
	d := queueapi.Declaration{
		Spec: Spec(QueueOf(name), strings.HasSuffix(name, fifoSuffix)), Needs: []queueapi.Need{{Op: queueapi.OpCreate, Queue: QueueOf(name)}},
		Definitions: []queueapi.Change{
			{Key: deletedKey + name, Remove: true, Checked: true, Version: mark.Version},
			{Key: queueKey + name, Value: encode(s), Checked: true},
		},
	}
	d.Mode = queuewire.OnlyCreate
	maps.Copy(d.Configs, set.configs)
	if refusal == nil {
		if _, made, err := r.queues.Declare(r.Context(), r.Caller, d); err != nil || !made.Existed {
			return err
		}
	} else if _, err := r.queues.CatchUp(r.Context()); err != nil {
		return err
	}
	q, err := r.Find(r.Context(), name)
	switch {
	case errors.Is(err, ErrNoQueue):
		return cmp.Or[error](refusal, &queueapi.Error{Kind: queueapi.Outdated, Text: "the queue was deleted while it was created; try again"})
	case err != nil:
		return err
	case refusal == nil && q.version == 0 && q.Entry.MayLackDefinition() && q.rules.LimitAtTake:
		return r.define(*q, s, set, d.Needs)
	}
	return r.compare(q, set)
}

// define gives a queue of SQS the definition that it lacks.
func (r request) define(q Queue, s stored, set *settings, needs []queueapi.Need) error {
	q.use(s)
	if err := r.compare(&q, set); err != nil {
		return err
	}
	_, err := r.queues.Define(r.Context(), r.Caller, needs, q.definition(queueKey, s, 0))
	return err
}

// compare returns an error unless a queue has the attributes that are given.
func (r request) compare(q *Queue, set *settings) error {
	has := r.attributesOf(q)
	if has[attrKeyPeriod] == "" {
		has[attrKeyPeriod] = defaultKeyPeriod
	}
	for _, name := range slices.Sorted(maps.Keys(set.values)) {
		if value := set.values[name]; value != has[name] && !sameJSON(value, has[name]) {
			return queueNameExists.Errorf("A queue already exists with the same name and a different value for attribute %s", name)
		}
	}
	return nil
}

func (r request) getURL() error {
	name := r.Text("QueueName")
	if name == "" {
		return missing("QueueName")
	}
	name = r.FullName(name)
	_, err := r.find(name, queueapi.OpDescribe)
	r.Out.Text("QueueUrl", r.urlOf(r.BaseURL(), name))
	return err
}

func (g *Gateway) isRecent(deleted queueapi.Definition) bool {
	millis, _ := strconv.ParseInt(deleted.Value, 10, 64) // deleteQueue has written it
	return g.within(millis, g.pause)
}

func (r request) deleteQueue() error {
	q, err := r.queue(queueapi.OpDelete)
	if err != nil {
		return err
	}
	d := queueapi.Deletion{
		Delete:      queuewire.Delete{Queue: q.Queue, ID: q.Entry.ID},
		Definitions: []queueapi.Change{{Key: deletedKey + q.Name, Value: strconv.FormatInt(r.queues.Now().UnixMilli(), 10)}},
	}
	// A topic that keeps finished records may be a stream that was there before the queue.
	if strings.EqualFold(q.Entry.Log.Configs[setting.DeleteFinished], "true") {
		d.Topics = queuewire.DeleteUnread
	}
	if _, err := r.queues.Delete(r.Context(), r.Caller, d); err != nil {
		return err
	}
	r.sweepMarks()
	return nil
}

// sweptTogether is how many marks one command removes.
const sweptTogether = 500

// sweepMarks removes the marks of deletions that are not recent any more. It walks all, so it runs once a minute.
func (r request) sweepMarks() {
	last := r.swept.Load()
	if r.within(last, time.Minute) || !r.swept.CompareAndSwap(last, r.queues.Now().UnixMilli()) {
		return
	}
	var changes []queueapi.Change
	for key, mark := range r.queues.Definitions().Prefix(deletedKey) {
		if !r.isRecent(mark) {
			changes = append(changes, queueapi.Change{Key: key, Remove: true, Checked: true, Version: mark.Version})
		}
	}
	for some := range slices.Chunk(changes, sweptTogether) {
		_, _ = r.queues.Define(r.Context(), r.Caller, nil, some...) // otherwise the next sweep removes them
	}
}

func (r request) purge() error {
	q, err := r.queue(queueapi.OpDiscard)
	if err != nil {
		return err
	}
	if r.within(q.stored.Purged, r.pause) {
		return purgeInProgress.Errorf("Only one PurgeQueue operation on %s is allowed every %g seconds.", q.Name, r.pause.Seconds())
	}
	if err := r.queues.Clear(r.Context(), r.Caller, q.Queue); err != nil { // first, so that it can be repeated if it fails
		return err
	}
	return r.update(q, queueapi.OpDiscard, func(s *stored) error {
		s.Purged = r.queues.Now().UnixMilli()
		return nil
	})
}

// byName returns those of some queues that pass a test, without those of AMQP's other virtual hosts.
func byName(queues iter.Seq[queueapi.Entry], passes func(name string, e queueapi.Entry) bool) map[string]queueapi.Queue {
	all := map[string]queueapi.Queue{}
	for e := range queues {
		if name := e.FullName().Name; e.Works() && e.VirtualHost == "" && passes(name, e) && QueueOf(name) == e.Key() {
			all[name] = e.Key()
		}
	}
	return all
}

func (r request) listQueues() error {
	if err := r.notAtQueue(); err != nil {
		return err
	}
	prefix := r.Text("QueueNamePrefix")
	all := byName(r.queues.Definitions().Queues(queueapi.Queue{}), func(name string, _ queueapi.Entry) bool {
		name, here := r.InRegion(name)
		return here && strings.HasPrefix(name, prefix)
	})
	return r.list("QueueUrls", all)
}

// sourcesOf returns the queues that have their dead letters in q.
func (g *Gateway) sourcesOf(q *Queue) map[string]queueapi.Queue {
	return byName(g.queues.Definitions().WithTarget(q.Topic), func(_ string, e queueapi.Entry) bool { return q.isDeadLetterQueueOf(e) })
}

func (q *Queue) isDeadLetterQueueOf(source queueapi.Entry) bool {
	return source.Queue != nil && source.DeadLetterTarget() == q.Topic && source.Configs[setting.DeadLettersTo] != setting.ToRouter
}

func (r request) listSources() error {
	q, err := r.queue(queueapi.OpDescribe)
	if err != nil {
		return err
	}
	return r.list("queueUrls", r.sourcesOf(q))
}

const maxListed = 1000

// list answers with a page of the URLs of those queues that the caller may see.
func (r request) list(field string, queues map[string]queueapi.Queue) error {
	most, err := number(r.Params, "MaxResults", maxListed, 1, maxListed)
	if err != nil {
		return err
	}
	after, err := base64.StdEncoding.DecodeString(r.Text("NextToken"))
	if err != nil {
		return invalidValue.Errorf("Invalid NextToken value. If you are passing in NextToken, you must not change the other request parameters.")
	}
	maps.DeleteFunc(queues, func(name string, q queueapi.Queue) bool {
		need := queueapi.Need{Op: queueapi.OpDescribe, Queue: q}
		if q.Group != q.Topic { // its name shows the group
			need.Op = queueapi.OpCount
		}
		return name <= string(after) || !r.queues.May(r.Caller, need)
	})
	names, base := slices.Sorted(maps.Keys(queues)), r.BaseURL()
	r.Out.OpenList(field, "QueueUrl")
	for _, name := range names[:min(most, len(names))] {
		r.Out.Item(r.urlOf(base, name))
	}
	if r.Out.Close(); len(names) > most && r.Has("MaxResults") {
		r.Out.Binary("NextToken", []byte(names[most-1]))
	}
	return nil
}
