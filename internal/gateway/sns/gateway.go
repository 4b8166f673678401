package sns

import (
	"context"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/gateway/outbound"
	"github.com/fanfold/fanfold/internal/gateway/sqs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wire"
)

// Config is what a Gateway is built on.
type Config struct {
	Queues     *queueapi.Service
	SQS        *sqs.Gateway
	Outbound   *outbound.Client
	PublicURL  string // empty: links name the host at which the subscriber has called
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Gateway serves SNS on one node.
type Gateway struct {
	Config

	parsed     sync.Map // by key: the *topic or *subscription of a definition
	failing    sync.Map // the lastFailure of a subscription, by its queue
	signer     atomic.Pointer[signer]
	makingKey  chan struct{} // has an entry while the signer is made
	deliveries *prometheus.CounterVec
	// Each has its own rate, so that retries do not hide a loss.
	lost, troubles *wire.RateLog

	open    context.Context // the goroutines end with it
	close   context.CancelFunc
	mu      sync.Mutex // orders running.Go before Close's Wait
	running sync.WaitGroup
}

// New returns a Gateway, which begins to deliver what is waiting.
func New(cfg Config) *Gateway {
	cfg.PublicURL = strings.TrimRight(cfg.PublicURL, "/")
	g := &Gateway{Config: cfg, makingKey: make(chan struct{}, 1), lost: wire.NewRateLog(cfg.Logger), troubles: wire.NewRateLog(cfg.Logger)}
	g.open, g.close = context.WithCancel(context.Background())
	g.deliveries = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "fanfold_sns_deliveries_total", Help: "Messages for subscriptions of SNS, by what became of them: delivered, filtered, failed (and tried again), dead_lettered or dropped.",
	}, []string{"protocol", "result"})
	for _, protocol := range []string{protocolSQS, protocolHTTP, protocolHTTPS} {
		g.deliveries.WithLabelValues(protocol, dropped) // an alert needs the 0 before the first one
	}
	cfg.Registerer.MustRegister(g.deliveries)
	g.start(g.follow)
	return g
}

// Close ends the deliveries. Other nodes, or the next start, go on with them.
func (g *Gateway) Close(context.Context) {
	g.mu.Lock()
	g.close()
	g.mu.Unlock()
	g.running.Wait()
	g.Outbound.Close()
}

// start runs a goroutine, unless the gateway is closed.
func (g *Gateway) start(run func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.open.Err() == nil {
		g.running.Go(run)
	}
}

// follow runs a worker for each of the gateway's own queues, and forgets what was parsed of changed definitions.
func (g *Gateway) follow() {
	workers := map[string]context.CancelFunc{}
	for last := (queueapi.Definitions{}); ; {
		changed, now := g.Queues.Changed(), g.Queues.Definitions()
		for key := range now.ChangedSince(last) {
			if !strings.HasPrefix(key, keyPrefix) {
				continue
			}
			g.parsed.Delete(key)
			switch work, stop := g.workerOf(now, key), workers[key]; {
			case work != nil && stop == nil:
				ctx, cancel := context.WithCancel(g.open)
				workers[key] = cancel
				g.start(func() { work(ctx) })
			case work == nil && stop != nil:
				stop()
				delete(workers, key)
				g.deleteOrphan(now, key)
			}
		}
		select {
		case <-changed:
			last = now
		case <-g.open.Done():
			return
		}
	}
}

// deleteOrphan deletes the queue of a subscription that has gone without it, because it was made while
// DeleteTopic ran.
func (g *Gateway) deleteOrphan(defs queueapi.Definitions, key string) {
	path, isSubscription := strings.CutPrefix(key, subscriptionPrefix)
	name, id, _ := strings.Cut(path, "/")
	_, defined := defs.Get(key)
	if e := defs.Queue(ownQueue(name, id)); isSubscription && !defined && e.Works() {
		g.start(func() {
			if err := g.deleteQueue(g.open, e); err != nil && g.open.Err() == nil {
				g.troubles.Warn("the queue of a deleted subscription stays; remove it with fanfold queue delete", "queue", e.Topic, "cause", err)
			}
		})
	}
}

// workerOf returns the worker that a definition needs, or nil.
func (g *Gateway) workerOf(defs queueapi.Definitions, key string) func(context.Context) {
	if name, ok := strings.CutPrefix(key, topicPrefix); ok && isFIFO(name) && g.topicIn(defs, name) != nil {
		return func(ctx context.Context) { g.resumeCopying(ctx, name) }
	}
	if path, ok := strings.CutPrefix(key, subscriptionPrefix); ok {
		name, id, _ := strings.Cut(path, "/")
		if s := g.subscriptionIn(defs, name, id); s != nil && s.isHTTP() {
			return func(ctx context.Context) { g.postAll(ctx, name, id) }
		}
	}
	return nil
}

// itself is the caller for the gateway's own queues.
var itself = queueapi.Itself("SNS")

// The errors of SNS.
var (
	invalidParameter  = &aws.Kind{Status: http.StatusBadRequest, Code: "InvalidParameter"}
	valueInvalid      = &aws.Kind{Status: http.StatusBadRequest, Code: "ParameterValueInvalid"}
	notFound          = &aws.Kind{Status: http.StatusNotFound, Code: "NotFound"}
	resourceNotFound  = &aws.Kind{Status: http.StatusNotFound, Code: "ResourceNotFound"}
	notAuthorized     = &aws.Kind{Status: http.StatusForbidden, Code: "AuthorizationError"}
	throttled         = &aws.Kind{Status: http.StatusTooManyRequests, Code: "Throttled"}
	concurrentAccess  = &aws.Kind{Status: http.StatusBadRequest, Code: "ConcurrentAccess"}
	tooManyTags       = &aws.Kind{Status: http.StatusBadRequest, Code: "TagLimitExceeded"}
	tooManySubscribed = &aws.Kind{Status: http.StatusForbidden, Code: "SubscriptionLimitExceeded"}
	emptyBatch        = &aws.Kind{Status: http.StatusBadRequest, Code: "EmptyBatchRequest"}
	tooManyEntries    = &aws.Kind{Status: http.StatusBadRequest, Code: "TooManyEntriesInBatchRequest"}
	idsNotDistinct    = &aws.Kind{Status: http.StatusBadRequest, Code: "BatchEntryIdsNotDistinct"}
	invalidEntryID    = &aws.Kind{Status: http.StatusBadRequest, Code: "InvalidBatchEntryId"}
	batchTooLong      = &aws.Kind{Status: http.StatusBadRequest, Code: "BatchRequestTooLong"}

	errNoTopic        = notFound.Errorf("Topic does not exist")
	errNoSubscription = notFound.Errorf("Subscription does not exist")

	// errorKinds translates the errors of package queueapi.
	errorKinds = map[queueapi.Kind]*aws.Kind{
		queueapi.Invalid: invalidParameter, queueapi.TooLarge: invalidParameter, queueapi.Conflict: invalidParameter, queueapi.Denied: notAuthorized,
		queueapi.NotFound: notFound, queueapi.Throttled: throttled, queueapi.Full: throttled, queueapi.Outdated: concurrentAccess,
	}
)

func invalid(format string, args ...any) error {
	return invalidParameter.Errorf("Invalid parameter: "+format, args...)
}

// notBuilt are the actions for SMS and mobile applications.
const notBuilt = `CheckIfPhoneNumberIsOptedOut CreatePlatformApplication CreatePlatformEndpoint CreateSMSSandboxPhoneNumber DeleteEndpoint
	DeletePlatformApplication DeleteSMSSandboxPhoneNumber GetEndpointAttributes GetPlatformApplicationAttributes GetSMSAttributes
	GetSMSSandboxAccountStatus ListEndpointsByPlatformApplication ListOriginationNumbers ListPhoneNumbersOptedOut ListPlatformApplications
	ListSMSSandboxPhoneNumbers OptInPhoneNumber SetEndpointAttributes SetPlatformApplicationAttributes SetSMSAttributes VerifySMSSandboxPhoneNumber`

// Service returns the actions, for the port.
func (g *Gateway) Service() *aws.Service {
	actions := map[string]aws.Action{
		"CreateTopic":             {Serve: g.createTopic},
		"DeleteTopic":             {Serve: g.deleteTopic, NoResult: true},
		"ListTopics":              {Serve: g.listTopics},
		"GetTopicAttributes":      {Serve: g.getTopicAttributes},
		"SetTopicAttributes":      {Serve: g.setTopicAttributes, NoResult: true},
		"GetDataProtectionPolicy": {Serve: g.getDataProtectionPolicy},
		"PutDataProtectionPolicy": {Serve: g.putDataProtectionPolicy, NoResult: true},
		"AddPermission":           {Serve: g.addPermission, NoResult: true},
		"RemovePermission":        {Serve: g.removePermission, NoResult: true},
		"TagResource":             {Serve: g.tagResource},
		"UntagResource":           {Serve: g.untagResource},
		"ListTagsForResource":     {Serve: g.listTags},

		"Subscribe":                 {Serve: g.subscribe},
		"ConfirmSubscription":       {Serve: g.confirmSubscription, Unsigned: true},
		"Unsubscribe":               {Serve: g.unsubscribe, NoResult: true, Unsigned: true},
		"ListSubscriptions":         {Serve: g.listSubscriptions},
		"ListSubscriptionsByTopic":  {Serve: g.listSubscriptionsByTopic},
		"GetSubscriptionAttributes": {Serve: g.getSubscriptionAttributes},
		"SetSubscriptionAttributes": {Serve: g.setSubscriptionAttributes, NoResult: true},

		"Publish":      {Serve: g.publish},
		"PublishBatch": {Serve: g.publishBatch},
	}
	for name := range strings.FieldsSeq(notBuilt) {
		actions[name] = aws.Action{Serve: func(*aws.Request) error { return invalid("Action Reason: %s", onlyQueuesAndHTTP) }}
	}
	return &aws.Service{Name: "sns", Namespace: "http://sns.amazonaws.com/doc/2010-03-31/", Actions: actions, Errors: errorKinds, Close: g.Close}
}

const onlyQueuesAndHTTP = "Fanfold delivers only to queues and to HTTP, with the protocols sqs, http and https."
