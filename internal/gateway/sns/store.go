package sns

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/gateway/sns/filter"
	"github.com/fanfold/fanfold/internal/gateway/sqs"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// The keys of definitions. Their values are JSON: see docs/internals/format.md.
const (
	keyPrefix          = "sns/"
	topicPrefix        = keyPrefix + "topic/"        // and the name
	subscriptionPrefix = queueapi.SubscriptionPrefix // and TOPIC/ID
	signerKey          = keyPrefix + "signer"
)

// stored is where a value is in the metadata. The version of a new one is 0.
type stored struct {
	key     string
	version uint64
	owners  []queueapi.Owner
}

func (s *stored) place() *stored { return s }

// write returns the change that stores a value, unless another call has changed it first.
func (s *stored) write(value any) queueapi.Change {
	return queueapi.Change{Key: s.key, Value: encode(value), Owners: s.owners, Checked: true, Version: s.version}
}

// encode returns JSON without the escapes that are only for HTML.
func encode(value any) string {
	var b strings.Builder
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	_ = e.Encode(value) // no value of this package can fail
	return strings.TrimSuffix(b.String(), "\n")
}

// topic is a topic of SNS. Those that are read from the metadata are shared: change a clone.
type topic struct {
	stored
	Salt       string            `json:"salt"` // random; ids are derived from it
	Region     string            `json:"region"`
	Attributes map[string]string `json:"attributes"` // the ones that were set
	Tags       map[string]string `json:"tags"`
	// FirstSequence is added to the sequence numbers of a FIFO topic, so that they differ from a queue's.
	FirstSequence int64 `json:"first_sequence,omitempty"`
}

func (t *topic) prepare() {}

func (t *topic) clone() *topic {
	c := *t
	c.Attributes, c.Tags = maps.Clone(t.Attributes), maps.Clone(t.Tags)
	return &c
}

func (t *topic) name() string { return t.key[len(topicPrefix):] }

func (t *topic) arn() string {
	return aws.ARN{Service: "sns", Region: t.Region, Account: aws.Account, Resource: aws.NameIn(t.Region, t.name())}.String()
}

// idOf returns the same UUID for the same text, as long as the topic exists.
func (t *topic) idOf(text string) string {
	sum := sha256.Sum256([]byte(t.Salt + text))
	return aws.IDOf([16]byte(sum[:16]))
}

const fifoSuffix = ".fifo"

// ownHost is the virtual host of the queues that SNS keeps for itself.
const ownHost = catalog.SNSHost

func isFIFO(name string) bool { return strings.HasSuffix(name, fifoSuffix) }

func isTopicName(name string) bool {
	return len(name) <= 256 && aws.IsName(strings.TrimSuffix(name, fifoSuffix), 256)
}

// need returns a right on a topic of SNS. It has the ACLs of the queue with its name.
func need(op queueapi.Operation, topic string) queueapi.Need {
	return queueapi.Need{Op: op, Queue: queueapi.Name{Name: topic}.Queue()}
}

// The protocols of subscriptions.
const (
	protocolSQS   = "sqs"
	protocolHTTP  = "http"
	protocolHTTPS = "https"
)

// The states of a subscription of HTTP that gets no messages.
const (
	pending = "pending" // its endpoint has not confirmed it
	deleted = "deleted" // it was ended by its link, and the endpoint can restore it
)

// subscription is shared in the same way as a topic.
type subscription struct {
	stored
	Protocol   string            `json:"protocol"`
	Endpoint   string            `json:"endpoint"`
	Attributes map[string]string `json:"attributes"`
	Principal  string            `json:"principal"` // who has subscribed
	BaseURL    string            `json:"base_url"`  // where that caller has reached the port
	// Home says which queues the ARNs mean. It is stored, so that a change of the setting does not send the
	// messages to other queues, for which no rights were checked.
	Home aws.HomeRegion `json:"home_region,omitempty"`
	// Authenticated says that the link in messages does not suffice to unsubscribe.
	Authenticated bool      `json:"authenticated,omitempty"`
	State         string    `json:"state,omitempty"`
	Token         string    `json:"token,omitempty"`
	Until         time.Time `json:"until,omitzero"` // when a subscription that has a State is removed

	filter   *filter.Policy // nil: all messages pass
	newOwner *cluster.RunAs // for the next write; nil: the owner stays
}

func (s *subscription) prepare() {
	if text := s.Attributes[filterPolicy]; text != "" {
		s.filter, _ = filter.Parse(text, s.Attributes[filterScope] == scopeBody) // it was checked when it was set
	}
}

func (s *subscription) clone() *subscription {
	c := *s
	c.Attributes = maps.Clone(s.Attributes)
	return &c
}

// giveTo makes a caller the subscriber. Posts to a URL then run with that user's rights and quota.
func (g *Gateway) giveTo(c queueapi.Caller, s *subscription) {
	s.Principal = c.Principal.String()
	s.newOwner = g.Queues.RunAs(c)
}

// stopped returns why a subscription may not post for its owner, or nil.
func (g *Gateway) stopped(s *subscription) error {
	return g.Queues.Stopped(g.Queues.Definitions(), s.key)
}

func subscriptionKey(topic, id string) string { return subscriptionPrefix + topic + "/" + id }

func (s *subscription) names() (topic, id string) {
	topic, id, _ = strings.Cut(s.key[len(subscriptionPrefix):], "/")
	return topic, id
}

func (s *subscription) id() string          { return s.key[strings.LastIndexByte(s.key, '/')+1:] }
func (s *subscription) arn(t *topic) string { return t.arn() + ":" + s.id() }
func (s *subscription) isHTTP() bool        { return s.Protocol != protocolSQS }
func (s *subscription) isRaw() bool         { return s.Attributes[rawDelivery] == "true" }

// parse returns the value of a definition, or nil if there is none. It parses each version once.
func parse[T any, P interface {
	*T
	place() *stored
	prepare()
}](g *Gateway, key string, d queueapi.Definition) P {
	if d.Version == 0 {
		return nil
	}
	if known, ok := g.parsed.Load(key); ok && known.(P).place().version == d.Version {
		return known.(P)
	}
	value := P(new(T))
	if err := json.Unmarshal([]byte(d.Value), value); err != nil {
		g.troubles.Warn("a definition of SNS cannot be read, and is ignored", "key", key, "cause", err)
		return nil
	}
	*value.place() = stored{key, d.Version, d.Owners}
	value.prepare()
	g.parsed.Store(key, value)
	return value
}

func (g *Gateway) topicIn(defs queueapi.Definitions, name string) *topic {
	d, _ := defs.Get(topicPrefix + name)
	return parse[topic](g, topicPrefix+name, d)
}

func (g *Gateway) subscriptionIn(defs queueapi.Definitions, topic, id string) *subscription {
	d, _ := defs.Get(subscriptionKey(topic, id))
	return parse[subscription](g, subscriptionKey(topic, id), d)
}

func (g *Gateway) subscriptionsIn(defs queueapi.Definitions, topic string) iter.Seq[*subscription] {
	return func(yield func(*subscription) bool) {
		for key, d := range defs.Prefix(subscriptionKey(topic, "")) {
			if s := parse[subscription](g, key, d); s != nil && !yield(s) {
				return
			}
		}
	}
}

// definitionsWith returns definitions that have a key, or else current ones.
func (g *Gateway) definitionsWith(ctx context.Context, key string) (queueapi.Definitions, error) {
	defs := g.Queues.Definitions()
	if _, found := defs.Get(key); found {
		return defs, nil
	}
	return g.Queues.CatchUp(ctx)
}

// findTopic returns a topic, or errNoTopic. It checks no rights.
func (g *Gateway) findTopic(ctx context.Context, name string) (*topic, error) {
	defs, err := g.definitionsWith(ctx, topicPrefix+name)
	if err != nil {
		return nil, err
	}
	if t := g.topicIn(defs, name); t != nil {
		return t, nil
	}
	return nil, errNoTopic
}

// findSubscription is findTopic for a subscription.
func (g *Gateway) findSubscription(ctx context.Context, name, id string) (*topic, *subscription, error) {
	defs, err := g.definitionsWith(ctx, subscriptionKey(name, id))
	if err != nil {
		return nil, nil, err
	}
	if t, s := g.topicIn(defs, name), g.subscriptionIn(defs, name, id); t != nil && s != nil && s.State != deleted {
		return t, s, nil
	}
	return nil, nil, errNoSubscription
}

func kindOf(err error) queueapi.Kind {
	if e, ok := errors.AsType[*queueapi.Error](err); ok {
		return e.Kind
	}
	return ""
}

// untilCurrent repeats a change while other calls get in before it.
func untilCurrent(change func() error) (err error) {
	for range 100 {
		if err = change(); kindOf(err) != queueapi.Outdated {
			break
		}
	}
	return err
}

// ownQueue returns the queue of a FIFO topic, or with an id that of a subscription of HTTP.
func ownQueue(topic, id string) queueapi.Queue {
	return queueapi.Name{VirtualHost: ownHost, Name: strings.TrimSuffix(topic+"."+id, ".")}.Queue()
}

// defineWithQueue writes a definition, and creates or changes the queue that it belongs to, in one step.
func (g *Gateway) defineWithQueue(r *aws.Request, needs []queueapi.Need, change queueapi.Change, q queueapi.Queue, configs map[string]string) error {
	if err := g.Queues.Allow(r.Caller, needs...); err != nil {
		return err
	}
	spec := sqs.Spec(q, false)
	for _, name := range []string{setting.TTL, setting.TTLFrom, setting.OnExpiry} {
		delete(spec.Configs, name)
	}
	maps.Copy(spec.Configs, configs)
	spec.Partitions = 1
	spec.TopicConfigs["max.message.bytes"] = strconv.Itoa(7 * maxMessageBytes) // JSON has up to six bytes for one
	if change.Version != 0 && g.Queues.Definitions().Queue(q).Works() {        // its other configs stay
		spec.Configs = configs
	}
	if _, _, err := g.Queues.Declare(r.Context(), itself, queueapi.Declaration{Spec: spec, Definitions: g.Queues.Charged(r.Caller, change)}); err != nil {
		return fmt.Errorf("create %s: %w", q, err)
	}
	g.Queues.Audit(r.Caller, change)
	return nil
}

// writeTopic stores a topic, with its queue if it has one.
func (g *Gateway) writeTopic(r *aws.Request, op queueapi.Operation, t *topic) error {
	needs, change := []queueapi.Need{need(op, t.name())}, t.write(t)
	if isFIFO(t.name()) {
		change.Owners = nil
		return g.defineWithQueue(r, needs, change, ownQueue(t.name(), ""), t.queueConfigs())
	}
	_, err := g.Queues.Define(r.Context(), r.Caller, needs, change)
	return err
}

// writeSubscription stores a subscription, with its queue if it has one.
func (g *Gateway) writeSubscription(r *aws.Request, needs []queueapi.Need, t *topic, s *subscription) error {
	change := s.write(s)
	if s.isHTTP() {
		change.Owners = []queueapi.Owner{cluster.DefinitionOwner(t.key)}
		change.RunAs = s.newOwner
		return g.defineWithQueue(r, needs, change, ownQueue(s.names()), map[string]string{setting.Rate: rateOf(t, s)})
	}
	_, err := g.Queues.Define(r.Context(), r.Caller, needs, change)
	return err
}

// remove removes a definition. If q exists, which is its own queue, that goes in the same step.
func (g *Gateway) remove(r *aws.Request, right queueapi.Need, key string, q queueapi.Queue) (err error) {
	change := queueapi.Change{Key: key, Remove: true}
	if e := g.Queues.Definitions().Queue(q); !e.Works() {
		_, err = g.Queues.Define(r.Context(), r.Caller, []queueapi.Need{right}, change)
	} else if err = g.deleteQueue(r.Context(), e); err == nil {
		g.Queues.Audit(r.Caller, change)
	}
	return err
}

// deleteQueue deletes one of the gateway's own queues, if it exists. The definition that it owns goes with it.
func (g *Gateway) deleteQueue(ctx context.Context, e queueapi.Entry) error {
	if e.Queue == nil {
		return nil
	}
	_, err := g.Queues.Delete(ctx, itself, queueapi.Deletion{Delete: queuewire.Delete{Queue: e.Key(), ID: e.ID, Topics: queuewire.DeleteTopics}})
	if kindOf(err) == queueapi.NotFound {
		return nil
	}
	return err
}
