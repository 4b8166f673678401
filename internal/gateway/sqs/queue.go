package sqs

import (
	"cmp"
	"context"
	"encoding/json"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

const (
	fifoSuffix = ".fifo"
	// groupSeparator is in the name of a queue whose group has another name than its topic.
	groupSeparator = "~"

	// The keys of definitions end in the name of a queue. docs/internals/format.md has their values.
	queueKey   = "sqs/queue/"
	movesKey   = "sqs/moves/"
	deletedKey = "sqs/deleted/"
)

// Queue is a queue as it was at one moment.
type Queue struct {
	queueapi.Queue
	Name  string // the full name: see aws.HomeRegion
	FIFO  bool
	Entry queueapi.Entry

	rules   configs.ShareGroupConfig
	stored  stored
	version uint64 // of the definition; 0: there is none

	ancestry queueapi.Ancestry // keeps the ids of mirrored messages

	// These are from stored.Attributes.
	delay, wait    time.Duration
	maxBytes       int
	contentBased   bool
	zeroVisibility bool
}

// stored is the definition of a queue.
type stored struct {
	Created    int64             `json:"created,omitempty"` // this and the next in seconds since 1970
	Modified   int64             `json:"modified,omitempty"`
	Purged     int64             `json:"purged_ms,omitempty"`
	Attributes map[string]string `json:"attributes,omitempty"` // those that are no configs
	Tags       map[string]string `json:"tags,omitempty"`
}

// parseStored returns maps that are not nil.
func parseStored(value string) stored {
	s := stored{Attributes: map[string]string{}, Tags: map[string]string{}}
	_ = json.Unmarshal([]byte(value), &s) // without a definition the defaults count
	return s
}

func encode(value any) string {
	var b strings.Builder
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	_ = e.Encode(value) // texts and numbers can be encoded
	return strings.TrimSuffix(b.String(), "\n")
}

// QueueOf returns the topic and the group of a name, whether they exist or not.
func QueueOf(name string) queueapi.Queue {
	if topic, group, other := strings.Cut(name, groupSeparator); other {
		return queueapi.Queue{Topic: topic, Group: group}
	}
	return queueapi.Name{Name: name}.Queue()
}

// nameOf undoes QueueOf.
func (g *Gateway) nameOf(q queueapi.Queue) string {
	if n, ok := g.queues.Definitions().NameOf(q.Topic); ok && QueueOf(n.Name) == q {
		return n.Name
	}
	return q.Topic + groupSeparator + q.Group
}

// knownQueues has the queues that were asked for since the metadata has last changed.
type knownQueues struct {
	of     queueapi.Definitions
	byName sync.Map // of *Queue
}

// lookUp returns a queue as this node knows it, or nil.
func (g *Gateway) lookUp(name string) *Queue {
	d, known := g.queues.Definitions(), g.known.Load()
	if known == nil || known.of != d {
		known = &knownQueues{of: d}
		g.known.Store(known)
	}
	if q, ok := known.byName.Load(name); ok {
		return q.(*Queue)
	}
	of := QueueOf(name)
	e := d.Queue(of)
	if !e.Works() {
		return nil
	}
	q := &Queue{Queue: of, Name: g.nameOf(of), Entry: e, rules: g.queues.Config(of), ancestry: d.Ancestry(e.Topic)}
	definition, _ := d.Get(queueKey + q.Name)
	q.FIFO, q.version = strings.HasSuffix(q.Name, fifoSuffix), definition.Version
	q.use(parseStored(definition.Value))
	known.byName.Store(name, q)
	return q
}

// use sets the queue's definition, and what follows from it.
func (q *Queue) use(s stored) {
	whole := func(name string) int {
		n, _ := strconv.Atoi(s.Attributes[name]) // it was checked when it was set
		return n
	}
	q.stored = s
	q.delay, q.wait = seconds(whole(attrDelay)), seconds(whole(attrWait))
	q.maxBytes, q.contentBased = cmp.Or(whole(attrMaxSize), maxMessageBytes), s.Attributes[attrContentBased] == "true"
	q.zeroVisibility = s.Attributes[attrVisibility] == "0" && q.rules.LockMillis == shortestLockMillis
}

func seconds(n int) time.Duration { return time.Duration(n) * time.Second }

// Find returns the queue with a name, or [ErrNoQueue]. It checks no rights.
func (g *Gateway) Find(ctx context.Context, name string) (*Queue, error) {
	if q := g.lookUp(name); q != nil {
		return q, nil
	}
	if err := g.queues.CatchUpWith(ctx, queueapi.Name{Name: name}); err != nil { // another node may just have made it
		return nil, err
	}
	if q := g.lookUp(name); q != nil {
		return q, nil
	}
	return nil, ErrNoQueue
}

// maxNameBytes is the length of the longest name that a topic and a group can have together.
const maxNameBytes = 512

// find returns a queue, if the caller may do an operation with it.
func (r request) find(name string, op queueapi.Operation) (*Queue, error) {
	if len(name) > maxNameBytes {
		return nil, ErrNoQueue
	}
	if err := r.queues.Allow(r.Caller, queueapi.Need{Op: op, Queue: QueueOf(name)}); err != nil {
		return nil, err
	}
	// A node that lags may know a queue that was deleted, or created again since.
	var err error
	switch op {
	case queueapi.OpDelete, queueapi.OpConfigure:
		_, err = r.queues.CatchUp(r.Context())
	case queueapi.OpPublish:
		r.queues.RecentWithin(r.Context(), queueapi.SendPatience)
	}
	if err != nil {
		return nil, err
	}
	return r.Find(r.Context(), name)
}

// queue is find for the queue that the request names.
func (r request) queue(op queueapi.Operation) (*Queue, error) {
	name, err := r.queueName()
	if err != nil {
		return nil, err
	}
	return r.find(name, op)
}

// queueName returns the name in the request's parameter, or else in its path.
func (r request) queueName() (string, error) {
	address := r.Text("QueueUrl")
	if address == "" {
		address = r.HTTP.URL.EscapedPath()
	}
	address = strings.TrimSuffix(address, "/")
	if address == "" {
		return "", missing("QueueUrl")
	}
	name, err := url.PathUnescape(address[strings.LastIndexByte(address, '/')+1:])
	if err != nil {
		return "", ErrNoQueue
	}
	return r.FullName(name), nil
}

// notAtQueue refuses an action of the whole service that was sent to the URL of a queue.
func (r request) notAtQueue() error {
	if _, name, _ := strings.Cut(r.HTTP.URL.Path, "/"+aws.Account+"/"); name != "" {
		return aws.InvalidAction.Errorf("The action %s is not valid for this endpoint.", r.Action)
	}
	return nil
}

// urlOf returns a URL without the region, because programs take its last segment for the queue's name.
func (r request) urlOf(base, fullName string) string {
	name, _ := r.InRegion(fullName)
	return base + "/" + aws.Account + "/" + url.PathEscape(name)
}

// nameIn returns the full name of the queue in an ARN. Its account does not matter.
func nameIn(home aws.HomeRegion, arn string) (name string, ok bool) {
	parsed, ok := aws.ParseARN(arn)
	return home.FullName(parsed.Region, parsed.Resource), ok && parsed.Service == "sqs"
}

// definition returns the change that replaces a version of one of the queue's definitions.
func (q *Queue) definition(key string, value any, version uint64) queueapi.Change {
	return queueapi.Change{Key: key + q.Name, Value: encode(value), Owners: q.Entry.Owners(), Checked: true, Version: version}
}

// mostConflicts is how often a change of a definition is tried, while others change it too.
const mostConflicts = 20

// untilCurrent repeats a change while other calls get in before it.
func untilCurrent(change func() error) (err error) {
	for range mostConflicts {
		if err = change(); kindOf(err) != queueapi.Outdated {
			break
		}
	}
	return err
}

// change replaces a definition that belongs to a queue with what edit makes of its value, which is empty if
// there is none. edit may be called again.
func (g *Gateway) change(ctx context.Context, c queueapi.Caller, needs []queueapi.Need, q *Queue, key string, edit func(string) (any, error)) error {
	return untilCurrent(func() error {
		before, _ := g.queues.Definitions().Get(key + q.Name)
		after, err := edit(before.Value)
		if err == nil {
			_, err = g.queues.Define(ctx, c, needs, q.definition(key, after, before.Version))
		}
		return err
	})
}

// update is change for the queue's own definition.
func (r request) update(q *Queue, op queueapi.Operation, edit func(*stored) error) error {
	if err := r.Err(); err != nil {
		return err
	}
	return r.change(r.Context(), r.Caller, []queueapi.Need{{Op: op, Queue: q.Queue}}, q, queueKey, func(value string) (any, error) {
		s := parseStored(value)
		err := edit(&s)
		return s, err
	})
}

// within reports whether a time in milliseconds is less than d from now, on either side. So a clock that was
// set back does not prolong a wait.
func (g *Gateway) within(millis int64, d time.Duration) bool {
	return g.queues.Now().Sub(time.UnixMilli(millis)).Abs() < d
}
