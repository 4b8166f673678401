package client

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// lastWarningWithin is how long Close waits for a warning, so that a short program gets it too.
const lastWarningWithin = time.Second

// askAgainIgnored is how long a check without a warning stays valid. It expires because the queue may not have existed
// yet.
const askAgainIgnored = time.Minute

// ignoredFields warns of fields of messages that their queues ignore, once for each topic and field.
// It asks the brokers while the message is on its way.
type ignoredFields struct {
	ctx    context.Context
	cancel context.CancelFunc
	asking sync.WaitGroup
	mu     struct {
		sync.RWMutex
		asked  map[string]queuewire.Fields // by topic
		closed bool
	}
}

var ignoredWarnings = []struct {
	field        queuewire.Fields
	text, remedy string
}{
	{queuewire.FieldPriority, "the queue ignores Message.Priority", "set QueueOptions.Priorities"},
	{queuewire.FieldTTL, "the queue ignores Message.TTL", "set QueueOptions.TTLHeaders"},
	{queuewire.FieldID, "the queue ignores Message.ID, and delivers duplicates", "set QueueOptions.DedupWindow, unless the workers use Idempotent"},
}

func (f *ignoredFields) init() {
	f.ctx, f.cancel = context.WithCancel(context.Background())
	f.mu.asked = map[string]queuewire.Fields{}
}

// optionalFields returns the fields of a message that its queue may ignore.
func (m *Message) optionalFields() (used queuewire.Fields) {
	if m.Priority > 0 {
		used |= queuewire.FieldPriority
	}
	if m.TTL > 0 {
		used |= queuewire.FieldTTL
	}
	if m.ID != "" && m.in == nil && m.Header(headerVersion) == "" { // every event has an ID, wanted or not
		used |= queuewire.FieldID
	}
	return used
}

// checkFields asks the brokers in the background about the fields that have not been checked for the topic.
func (c *Client) checkFields(topic string, used queuewire.Fields) {
	f := &c.ignored
	f.mu.RLock()
	used &^= f.mu.asked[topic]
	f.mu.RUnlock()
	if used == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	fresh := used &^ f.mu.asked[topic]
	if fresh != 0 && !f.mu.closed {
		f.mu.asked[topic] |= fresh
		f.asking.Go(func() { c.warnOfIgnored(topic, fresh) })
	}
}

func (c *Client) warnOfIgnored(topic string, used queuewire.Fields) {
	asked := kmsg.MetadataRequestTopic{Topic: &topic}
	queuewire.AskIgnored(&asked.UnknownTags)
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = append(req.Topics, asked)
	resp, err := req.RequestWith(c.ignored.ctx, c.producer)
	for err != nil && passes(err) && wait.For(c.ignored.ctx, retries.Max) {
		resp, err = req.RequestWith(c.ignored.ctx, c.producer)
	}
	var ignored queuewire.Fields
	if err == nil && len(resp.Topics) == 1 { // otherwise the message has the same error
		ignored = used & queuewire.Ignored(&resp.Topics[0].UnknownTags)
	}
	time.AfterFunc(askAgainIgnored, func() { c.ignored.forget(topic, used&^ignored) })
	for _, w := range ignoredWarnings {
		if ignored&w.field != 0 {
			c.log.Warn(w.text, "topic", topic, "remedy", w.remedy)
		}
	}
}

// forget lets the next message ask again about some fields.
func (f *ignoredFields) forget(topic string, fields queuewire.Fields) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.asked[topic] &^= fields
}

// close ends the checks in flight. It waits briefly for their responses, but only if a broker has responded before.
func (f *ignoredFields) close(answered bool) {
	f.mu.Lock()
	f.mu.closed = true
	f.mu.Unlock()
	defer f.cancel()
	defer time.AfterFunc(lastWarningWithin, f.cancel).Stop()
	if !answered {
		f.cancel()
	}
	f.asking.Wait()
}
