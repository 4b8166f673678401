package sns

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/gateway/push"
	"github.com/fanfold/fanfold/internal/gateway/sqs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// postsAtOnce is how many requests one node has open at one subscription's endpoint.
	postsAtOnce = 10
	// postTimeout is how long an endpoint has for its answer, as at AWS.
	postTimeout = 15 * time.Second

	kindHeader = "aws.sns.type"
	idHeader   = "aws.sns.message.id"
	rawHeader  = "aws.sns.raw"
)

// notKeptBackoff is for a message that neither the endpoint nor the dead-letter queue takes. Each attempt posts it again.
var notKeptBackoff = wait.Backoff{First: 10 * time.Second, Max: time.Hour}

// post is a job in the queue of a subscription of HTTP.
type post struct {
	kind, id   string
	body       []byte
	raw        bool
	attributes []aws.Attribute // of a raw message, for the dead-letter queue
}

func (p post) record() queueapi.Message {
	headers := []queueapi.Header{{Key: []byte(kindHeader), Value: []byte(p.kind)}, {Key: []byte(idHeader), Value: []byte(p.id)}}
	if p.raw {
		headers = append(headers, queueapi.Header{Key: []byte(rawHeader), Value: []byte("true")})
	}
	return queueapi.Message{Value: p.body, Headers: aws.AppendHeaders(headers, p.attributes)}
}

func postOf(j *queueapi.Job) post {
	return post{
		kind: cmp.Or(string(headerOf(j, kindHeader)), notification), id: string(headerOf(j, idHeader)),
		body: j.Value, raw: headerOf(j, rawHeader) != nil, attributes: aws.AttributesOf(j.Headers),
	}
}

// toOwnQueue is toQueue for a subscription of HTTP.
func (g *Gateway) toOwnQueue(ctx context.Context, pass queueapi.Pass, s *subscription, parcels []parcel) []error {
	records, errs := make([]queueapi.Message, len(parcels)), make([]error, len(parcels))
	for i, p := range parcels {
		records[i] = post{kind: notification, id: p.id, body: p.Body, raw: s.isRaw(), attributes: p.Attributes}.record()
	}
	forward(ctx, pass, g.Queues.Definitions().Queue(ownQueue(s.names())), records, errs)
	return errs
}

// rateOf returns the rate limit for the queue of a subscription of HTTP.
func rateOf(t *topic, s *subscription) string {
	if throttle := effectiveDelivery(t, s).Throttle; throttle != nil {
		return fmt.Sprintf("%d/1s", throttle.PerSecond)
	}
	return "none"
}

// applyRate follows a change of a delivery policy.
func (g *Gateway) applyRate(ctx context.Context, t *topic, s *subscription) (err error) {
	q, rate := ownQueue(s.names()), rateOf(t, s)
	if e := g.Queues.Definitions().Queue(q); e.Works() && cmp.Or(e.Configs[setting.Rate], "none") != rate {
		spec := queuewire.Spec{Queue: q, Mode: queuewire.OnlyChange, Configs: map[string]string{setting.Rate: rate}}
		_, _, err = g.Queues.Declare(ctx, itself, queueapi.Declaration{Spec: spec, Of: e})
	}
	return err
}

// postAll is the worker of a subscription of HTTP. Each failure counts, as at AWS.
func (g *Gateway) postAll(ctx context.Context, name, id string) {
	defer g.failing.Delete(ownQueue(name, id))
	push.NewWorker(push.WorkerConfig{
		Queues: g.Queues, Caller: itself, Queue: ownQueue(name, id), Definition: subscriptionKey(name, id),
		Most:    func() int { return postsAtOnce },
		Timeout: func() time.Duration { return postTimeout },
		Post: func(ctx context.Context, j *queueapi.Job, _ time.Duration) push.Result {
			return push.Result{Outcome: g.postOne(ctx, name, id, j)}
		},
		Idle: func(ctx context.Context, err error) {
			if err == nil || kindOf(err) == queueapi.Denied || kindOf(err) == queueapi.NotFound { // release 0.3 may have left a subscription without its group
				err = cmp.Or(g.removeIfExpired(ctx, name, id), err)
			}
			if err != nil && ctx.Err() == nil && kindOf(err) != queueapi.NotFound {
				g.troubles.Warn("the messages for an endpoint of SNS cannot be taken for now", "topic", name, "subscription", id, "cause", err)
			}
		},
	}).Run(ctx, ctx)
}

// removeIfExpired removes a subscription whose token was not used in time.
func (g *Gateway) removeIfExpired(ctx context.Context, name, id string) error {
	expired := func(defs queueapi.Definitions) bool {
		s := g.subscriptionIn(defs, name, id)
		return s != nil && s.State != "" && g.Queues.Now().After(s.Until) && g.Queues.WallClock().MayDelete()
	}
	if !expired(g.Queues.Definitions()) {
		return nil
	}
	defs, err := g.Queues.CatchUp(ctx)
	if err != nil || !expired(defs) {
		return err
	}
	return g.deleteQueue(g.open, defs.Queue(ownQueue(name, id))) // ctx ends with the subscription
}

// postOne sends the request of a job, and returns what becomes of the job.
func (g *Gateway) postOne(ctx context.Context, name, id string, j *queueapi.Job) queueapi.Outcome {
	done, later := queueapi.Outcome{Verdict: queueapi.Ack}, queueapi.Outcome{Verdict: queueapi.Release, Time: 10 * time.Second}
	p, defs := postOf(j), g.Queues.Definitions()
	if s := g.subscriptionIn(defs, name, id); s == nil || s.State != "" && p.kind == notification {
		var err error
		if defs, err = g.Queues.CatchUp(ctx); err != nil { // it may just have been confirmed
			return later
		}
	}
	t, s := g.topicIn(defs, name), g.subscriptionIn(defs, name, id)
	if t == nil || s == nil {
		return later // its queue is being deleted
	}
	policy := effectiveDelivery(t, s)
	var retryAfter time.Duration
	var err error = finalError{errUnsubscribed}
	if s.State == "" || p.kind != notification {
		retryAfter, err = g.request(ctx, t, s, p, policy.Request.ContentType)
		g.noteResult(t, s, err)
	}
	switch tries := int(j.Deliveries); {
	case err == nil:
		if p.kind == notification {
			g.count(s, delivered)
		}
		return done
	case ctx.Err() != nil:
		return queueapi.Outcome{Verdict: queueapi.Return}
	case !isFinal(err) && tries <= policy.Retry.Retries:
		g.count(s, failed)
		g.troubles.Warn("a request to an endpoint of SNS has failed, and is sent again", "subscription", s.arn(t), "type", p.kind, "cause", err)
		return queueapi.Outcome{Verdict: queueapi.Release, Time: cmp.Or(max(policy.Retry.delay(tries), retryAfter), queueapi.NoDelay)}
	case p.kind != notification:
		g.count(s, dropped)
		g.lost.Warn("an endpoint of SNS has not got its token; subscribe again to send it once more", "subscription", s.arn(t), "cause", err)
		return done
	}
	pass, notKept := g.Queues.Enter(itself, ownQueue(name, id).Topic, 0)
	if notKept == nil {
		notKept = g.giveUp(ctx, pass, t, s, parcel{id: p.id, sender: itself, Message: sqs.Message{Body: p.body, Attributes: p.attributes}}, err)
	}
	if notKept != nil {
		g.troubles.Warn("a dead-letter queue does not take a message of SNS for now", "subscription", s.arn(t), "cause", notKept)
		return queueapi.Outcome{Verdict: queueapi.Release, Time: notKeptBackoff.Pause(int(j.Deliveries) - policy.Retry.Retries - 1)}
	}
	return done
}

// request returns no error if the endpoint has accepted a post.
func (g *Gateway) request(ctx context.Context, t *topic, s *subscription, p post, contentType string) (retryAfter time.Duration, _ error) {
	header := map[string][]string{ // in lower case, as AWS sends them
		"Content-Type": {contentType}, "User-Agent": {"Amazon Simple Notification Service Agent"},
		"x-amz-sns-message-type": {p.kind}, "x-amz-sns-message-id": {p.id}, "x-amz-sns-topic-arn": {t.arn()},
	}
	if p.kind != "SubscriptionConfirmation" {
		header["x-amz-sns-subscription-arn"] = []string{s.arn(t)}
	}
	if p.raw {
		header["x-amz-sns-rawdelivery"] = []string{"true"}
	}
	answer, err := g.Outbound.Post(ctx, s.Endpoint, header, p.body, postTimeout)
	if err != nil || answer.Status/100 == 2 {
		return 0, err
	}
	err = fmt.Errorf("the endpoint responded with status %d", answer.Status)
	if answer.Status < http.StatusInternalServerError && answer.Status != http.StatusTooManyRequests {
		return 0, finalError{err}
	}
	return answer.RetryAfter(g.Queues.Now()), err
}
