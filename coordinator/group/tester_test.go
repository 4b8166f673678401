package group

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// tester steps one machine, and keeps its records.
type tester struct {
	*testing.T
	cfg    Config
	topics fakeTopics
	m      *Machine
	now    time.Time
	log    []Record
}

func newTester(t *testing.T, topics ...Topic) *tester {
	return newTesterWith(t, testConfig(), topics...)
}

func newTesterWith(t *testing.T, cfg Config, topics ...Topic) *tester {
	tt := &tester{T: t, cfg: cfg, topics: fakeTopics{}, now: time.UnixMilli(1_700_000_000_000)}
	for _, topic := range topics {
		tt.topics[topic.Name] = topic
	}
	tt.m = New(tt.cfg, tt.topics)
	tt.m.Activate(tt.now)
	return tt
}

// step steps an event and returns the answer that it brings at once, or nil.
func (t *tester) step(e Event) kmsg.Response {
	out := t.m.Step(t.now, e)
	t.log = append(t.log, out.Records...)
	var last kmsg.Response
	for _, a := range out.Answers {
		if req, ok := e.(*Request); ok && a.Token == req.Token {
			last = a.Response
		}
	}
	return last
}

// after lets time pass.
func (t *tester) after(d time.Duration) {
	until := t.now.Add(d)
	for {
		at, ok := t.m.Deadline()
		if !ok || at.After(until) {
			break
		}
		t.now = at
		t.step(Tick{})
	}
	t.now = until
	t.step(Tick{})
}

// change makes a topic, or another of its name.
func (t *tester) change(topic Topic) {
	topics := fakeTopics{}
	for name, old := range t.topics {
		topics[name] = old
	}
	topics[topic.Name] = topic
	t.topics = topics
	t.step(TopicsChanged{topics})
}

// member is a member as its client sees it.
type member struct {
	t        *tester
	group    string
	id       string
	instance *string
	rack     *string
	topics   []string
	regex    *string
	assignor *string
	timeout  int32
	version  int16
	epoch    int32
	owned    []kmsg.ConsumerGroupHeartbeatRequestTopic
	code     int16
	told     bool          // the last answer had an assignment
	interval time.Duration // until it is to ask again
}

func (t *tester) member(id string, topics ...string) *member {
	return &member{t: t, group: "g", id: id, topics: topics, timeout: 60_000, version: 1}
}

func (c *member) request() *kmsg.ConsumerGroupHeartbeatRequest {
	body := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	body.Version = c.version
	body.Group, body.MemberID, body.InstanceID, body.MemberEpoch = c.group, c.id, c.instance, c.epoch
	return body
}

// send sends a request and takes the answer.
func (c *member) send(body *kmsg.ConsumerGroupHeartbeatRequest) *member {
	c.t.Helper()
	resp := c.t.step(&Request{Body: body, Client: Client{ID: "client-" + c.id, Host: "/127.0.0.1"}, Token: body}).(*kmsg.ConsumerGroupHeartbeatResponse)
	c.code = resp.ErrorCode
	c.told = resp.Assignment != nil
	if resp.ErrorCode != 0 {
		if resp.ErrorMessage == nil || *resp.ErrorMessage == "" {
			c.t.Errorf("error %d has no message", resp.ErrorCode)
		}
		return c
	}
	c.id, c.epoch = *resp.MemberID, resp.MemberEpoch
	c.interval = time.Duration(resp.HeartbeatIntervalMillis) * time.Millisecond
	if resp.Assignment != nil {
		c.owned = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		for _, t := range resp.Assignment.Topics {
			c.owned = append(c.owned, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: t.TopicID, Partitions: t.Partitions})
		}
	}
	return c
}

func (c *member) joining() *kmsg.ConsumerGroupHeartbeatRequest {
	c.epoch = 0
	body := c.request()
	body.RebalanceTimeoutMillis = c.timeout
	body.RackID, body.ServerAssignor, body.SubscribedTopicRegex = c.rack, c.assignor, c.regex
	body.SubscribedTopicNames = c.topics
	if c.topics == nil && c.regex == nil {
		body.SubscribedTopicNames = []string{}
	}
	body.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	return body
}

func (c *member) join() *member {
	c.t.Helper()
	return c.send(c.joining())
}

// beat says only that the member is there.
func (c *member) beat() *member {
	c.t.Helper()
	return c.send(c.request())
}

// ack says what the member has: what it was told.
func (c *member) ack() *member {
	c.t.Helper()
	body := c.request()
	body.Topics = c.owned
	return c.send(body)
}

func (c *member) leave(epoch int32) *member {
	c.t.Helper()
	c.epoch = epoch
	return c.send(c.request())
}

// has writes down what the member was told.
func (c *member) has() string {
	var out []string
	for _, o := range c.owned {
		t, _ := c.t.topics.TopicByID(o.TopicID)
		out = append(out, fmt.Sprintf("%s%v", t.Name, o.Partitions))
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

func (c *member) want(code *kerr.Error) {
	c.t.Helper()
	if err := kerr.TypedErrorForCode(c.code); err != code {
		c.t.Fatalf("%s: got %v, want %v", c.id, err, code)
	}
}

func (c *member) wantHas(epoch int32, has string) {
	c.t.Helper()
	c.want(nil)
	if c.epoch != epoch || c.has() != has {
		c.t.Fatalf("%s: epoch %d with %q, want %d with %q", c.id, c.epoch, c.has(), epoch, has)
	}
}

// state describes the group.
func (t *tester) describe(group string) kmsg.ConsumerGroupDescribeResponseGroup {
	body := kmsg.NewPtrConsumerGroupDescribeRequest()
	body.Version = 1
	body.Groups = []string{group}
	return t.step(&Request{Body: body, Token: body}).(*kmsg.ConsumerGroupDescribeResponse).Groups[0]
}

func (t *tester) wantState(state string) {
	t.Helper()
	if got := t.describe("g").State; got != state {
		t.Fatalf("the group is %s, want %s", got, state)
	}
}

func (c *member) beatAt(epoch int32) *member {
	c.t.Helper()
	c.epoch = epoch
	return c.beat()
}

func orNil(s *string) string {
	if s == nil {
		return "<nil>"
	}
	return *s
}

func assignment(a kmsg.Assignment) string {
	var out []string
	for _, t := range a.TopicPartitions {
		out = append(out, fmt.Sprintf("%s%v", t.Topic, t.Partitions))
	}
	return strings.Join(out, " ")
}
