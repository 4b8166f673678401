package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/queue/queuemake"
	"github.com/fanfold/fanfold/internal/text/units"
)

// QueueSpec is a queue to make. Nil and "" leave it to what there is, or to the broker.
type QueueSpec struct {
	Queue
	Removal
	WorkLimits
	Partitions, Replicas int32
	Lock                 *time.Duration
	Deliveries           *int
	Backoff, MaxBackoff  *time.Duration
	OrderByKey, Delays   *bool
	Priorities, Fair     *bool
	DeadLetters          string // the topic for them; "": the usual one
	NoDeadLetters        bool
	DeadLetterQueue      string            // in place of DeadLetters: a queue where they become jobs
	Configs              []Setting         // of the group
	TopicConfigs         map[string]string // of the topic, if that is new
	From                 *Position         // where a new queue begins on a topic that has records; nil: with the oldest
}

// MadeQueue is what `queue create` tells.
type MadeQueue struct {
	Topic     string         `json:"topic"`
	Group     string         `json:"group"`
	DeadTopic string         `json:"dead_letter_topic"` // "": none
	Created   []CreatedTopic `json:"created_topics"`
	Existed   bool           `json:"existed"`        // the group had begun with the topic before
	Jobs      *int64         `json:"jobs,omitempty"` // that a new queue has from the records of its topic
	Changes   []TopicChanged `json:"changes"`        // configs of the group
	Notes     []string       `json:"notes"`          // where it differs from what was asked for
}

// MakeQueue makes a queue, or changes what the spec names in one that exists.
func MakeQueue(ctx context.Context, c *Client, spec QueueSpec) (*MadeQueue, error) {
	configs, err := spec.configs()
	if err != nil {
		return nil, err
	}
	first, err := spec.firstOffsets(ctx, c)
	if err != nil {
		return nil, err
	}
	notes, err := fitBackoff(ctx, c, spec.Group, configs)
	if err != nil {
		return nil, err
	}
	made, err := queuemake.Make(ctx, explaining{c}, queuemake.Spec{
		Topic: spec.Topic, Group: spec.Group, Partitions: spec.Partitions, Replicas: spec.Replicas,
		Configs: configs, TopicConfigs: spec.TopicConfigs, First: first, DeadLetters: spec.DeadLetters, NoDeadLetters: spec.NoDeadLetters, DeadLetterQueue: spec.DeadLetterQueue,
	})
	if err != nil {
		return nil, explainMaking(err)
	}
	m := &MadeQueue{
		Topic: spec.Topic, Group: spec.Group, DeadTopic: made.DeadTopic, Existed: made.Existed,
		Created: []CreatedTopic{}, Changes: []TopicChanged{}, Notes: append(notes, made.Notes...),
	}
	for _, t := range made.Created {
		m.Created = append(m.Created, CreatedTopic{Name: t.Name, Result: "created", Partitions: t.Partitions, Replicas: int16(t.Replicas), ID: topicID(t.ID)})
	}
	for _, change := range made.Changes {
		m.Changes = append(m.Changes, TopicChanged{change.Name, change.Before, change.After})
	}
	switch {
	case m.Existed && spec.From != nil:
		m.Notes = append(m.Notes, fmt.Sprintf("the queue has begun before, so --from does not count; move it with: fanfold queue rewind %s --to POSITION", spec.Args()))
	case !m.Existed && !slices.ContainsFunc(m.Created, func(t CreatedTopic) bool { return t.Name == spec.Topic }):
		partitions, _ := FindQueue(ctx, c, spec.Queue) // the queue is made, whether its jobs can be counted or not
		s := QueueState{Partitions: partitions}
		if s.sum(); s.Ready != nil {
			m.Jobs = new(s.unfinished())
		}
	}
	return m, nil
}

// firstOffsets returns the offsets that From stands for.
func (s *QueueSpec) firstOffsets(ctx context.Context, c *Client) (map[int32]int64, error) {
	if s.From == nil {
		return nil, nil
	}
	topics, err := c.Admin.ListTopics(ctx, s.Topic)
	if err != nil || topics[s.Topic].Err != nil { // a new topic has no records; making the queue tells of other errors
		return nil, c.Explain(ctx, "look for topic "+s.Topic, err)
	}
	return offsetsAt(ctx, c, s.Topic, topics[s.Topic].Partitions.Numbers(), *s.From)
}

// fitBackoff raises the longest backoff in configs if it would cut the first one, unless both were
// asked for.
func fitBackoff(ctx context.Context, c *Client, group string, configs map[string]string) (notes []string, err error) {
	notes = []string{}
	first, _ := strconv.ParseInt(configs[configBackoff], 10, 64) // the brokers refuse what is no number
	most, _ := strconv.ParseInt(configs[configMaxBackoff], 10, 64)
	if first == 0 && most == 0 {
		return notes, nil
	}
	has, _ := groupConfigs(ctx, c, group) // making the queue tells of an error
	if _, named := configs[configBackoff]; !named {
		first = has[group].number(configBackoff)
	}
	if most > 0 && first > most {
		return nil, hinted(fmt.Errorf("the backoff of %s is longer than the longest backoff of %s", units.FormatMillis(first), units.FormatMillis(most)),
			"; change --backoff or --max-backoff", "; change one of them")
	}
	if now := has[group].number(configMaxBackoff); most == 0 && now > 0 && first > now {
		configs[configMaxBackoff] = configs[configBackoff]
		notes = append(notes, fmt.Sprintf("the longest backoff is raised to %s, so each wait is that long; for waits that grow, set a higher max backoff", units.FormatMillis(first)))
	}
	return notes, nil
}

// configs returns the configs of the group that the spec names.
func (s *QueueSpec) configs() (map[string]string, error) {
	asked := map[string]string{}
	s.addLimits(asked)
	for name, d := range map[string]*time.Duration{ConfigLock: s.Lock, configBackoff: s.Backoff, configMaxBackoff: s.MaxBackoff} {
		if d != nil {
			asked[name] = fmt.Sprint(d.Milliseconds())
		}
	}
	if s.OrderByKey != nil {
		asked[configOrder] = map[bool]string{false: "none", true: "key"}[*s.OrderByKey]
	}
	for name, on := range map[string]*bool{configDelays: s.Delays, configPriorities: s.Priorities, configFair: s.Fair} {
		if on != nil {
			asked[name] = fmt.Sprint(*on)
		}
	}
	if s.Deliveries != nil {
		asked[ConfigDeliveries] = fmt.Sprint(*s.Deliveries)
	}
	if err := s.addTo(asked); err != nil {
		return nil, err
	}
	for _, c := range s.Configs {
		if _, twice := asked[c.Name]; twice || c.Name == configDeadTopic && (s.DeadLetters != "" || s.NoDeadLetters || s.DeadLetterQueue != "") {
			return nil, hinted(fmt.Errorf("the config %s is given twice", c.Name), ": by its own flag and by --config", ": by its own field and among the configs")
		}
		asked[c.Name] = c.Value
	}
	return asked, nil
}

// explaining sends requests, and says in readable form why one got no answer.
type explaining struct{ c *Client }

func (e explaining) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	resp, err := e.c.Request(ctx, req)
	if err == nil || errors.As(err, new(*kerr.Error)) {
		return resp, err
	}
	return resp, e.c.Explain(ctx, "", err)
}

// explainMaking words an error of queuemake for the command line.
func explainMaking(err error) error {
	if errors.Is(err, ErrInterrupted) {
		return ErrInterrupted
	}
	if errors.As(err, new(*queuemake.NotShareError)) {
		return hinted(err, "; choose another with --group", "; choose another group")
	}
	if errors.As(err, new(queuemake.DeadNameError)) {
		return hinted(err, "; choose another with --dead-letters", "; choose another dead-letter topic")
	}
	r, ok := errors.AsType[*queuemake.Refusal](err)
	switch {
	case !ok:
		return err
	case r.Topic != "":
		return TopicError(r.Topic, r.Err, r.Message)
	case errors.Is(r.Err, kerr.GroupAuthorizationFailed):
		return GroupError(r.Group, r.Err, r.Message)
	}
	return &refusal{text: r.Doing + ": " + ProtocolText(r.Err, r.Message), err: r.Err}
}

// moveQueue has a group that has no members begin anew at these offsets of partitions.
func moveQueue(ctx context.Context, c *Client, q Queue, at map[int32]int64) error {
	if len(at) == 0 {
		return nil
	}
	t := kmsg.NewAlterShareGroupOffsetsRequestTopic()
	t.Topic = q.Topic
	for _, p := range slices.Sorted(maps.Keys(at)) {
		t.Partitions = append(t.Partitions, kmsg.AlterShareGroupOffsetsRequestTopicPartition{Partition: p, StartOffset: at[p]})
	}
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID, req.Topics = q.Group, append(req.Topics, t)
	doing := fmt.Sprintf("set where %s begins", q)
	resp, err := req.RequestWith(ctx, c.Client)
	if err != nil {
		return c.Explain(ctx, doing, err)
	}
	if err := answerError(doing, resp.ErrorCode, resp.ErrorMessage); err != nil {
		return err
	}
	var failures Failures
	for i := range resp.Topics {
		for _, p := range resp.Topics[i].Partitions {
			failures.add(answerError(fmt.Sprintf("%s, partition %d", q, p.Partition), p.ErrorCode, p.ErrorMessage))
		}
	}
	if len(failures) > 0 {
		return failures
	}
	return nil
}
