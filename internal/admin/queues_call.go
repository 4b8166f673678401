package admin

import (
	"context"
	"encoding/json"
	"errors"
	"math"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// call asks a broker about a queue. Both results are nil with Apache Kafka, and if the group's name has more than 255
// bytes. The caller then does the work with Kafka's requests.
func (c *Client) call(ctx context.Context, q Queue, call queuewire.Call) (*queuewire.Answer, error) {
	a, _, err := c.send(ctx, call)
	if err == nil && a != nil && a.Failure != nil {
		return nil, explainFailure(q, a.Failure)
	}
	return a, err
}

// send asks one broker after the other until one answers. repeated says that an earlier one may have got the call.
func (c *Client) send(ctx context.Context, call queuewire.Call) (a *queuewire.Answer, repeated bool, err error) {
	if c.options.Calls != nil {
		return c.options.Calls(ctx, call), false, nil
	}
	call.TimeoutMillis = int32(min(answerTime(c.options.Timeout).Milliseconds(), math.MaxInt32))
	c.Admin.elections.await(ctx, func() bool {
		brokers := append(c.SeedBrokers(), c.DiscoveredBrokers()...)
		if last := c.called.Swap(nil); last != nil {
			brokers = slices.Insert(brokers, 0, last)
		}
		for _, b := range brokers {
			a, err = call.Ask(ctx, b)
			stopping := a != nil && a.Failure != nil && errors.Is(a.Failure, kerr.BrokerNotAvailable)
			if err != nil && call.Change != nil && !call.Change.MayRepeatAfter(err) {
				return false
			}
			if err == nil && (!stopping || a.Changed.Done > 0) {
				c.called.Store(b)
				return false
			}
			repeated = true
		}
		return err == nil || electing(err)
	})
	return a, repeated, c.Explain(ctx, "ask about queues", err)
}

// hints has the remedy for a cause: on the command line, and elsewhere.
var hints = map[queuewire.Cause][2]string{
	queuewire.NotShareGroup: {"; choose another with --group", "; choose another group"},
	queuewire.BadDeadName:   {"; choose another with --dead-letters", "; choose another dead-letter topic"},
	queuewire.BadBackoff:    {"; change --backoff or --max-backoff", "; change one of them"},
}

// PlainHint returns what follows the text of an error with this cause, outside the command line.
func PlainHint(cause queuewire.Cause) string { return hints[cause][1] }

// explainFailure says what to do about the failure of a call.
func explainFailure(q Queue, f *queuewire.Failure) error {
	switch {
	case f.Cause == queuewire.HasWorkers:
		return hinted(f, " (to list them: fanfold group describe "+q.Group+")", "")
	case f.Cause == queuewire.WithoutTopic:
		return hinted(f, " with: fanfold queue create "+q.Args(), "")
	case f.Cause == queuewire.NoHolder:
		return withEnding(f, " with: fanfold queue create "+q.Args(), jobs.ByCreatingAgain)
	case f.Cause == queuewire.SeveralHolders:
		return withEnding(f, " with --from", jobs.WithParameter)
	case errors.Is(f, kerr.GroupIDNotFound):
		return noSuchQueue(q, f.Others)
	case errors.Is(f, kerr.InvalidTopicException) && !strings.HasPrefix(f.Text, "topic "): // only avoids naming the topic twice
		return TopicError(q.Topic, f, f.Text)
	case f.Cause == queuewire.NoTopic:
		return withEnding(f, " with: fanfold topic create", " first")
	case f.Cause != "", errors.Is(f, kerr.InvalidRequest), errors.Is(f, kerr.PolicyViolation): // the code would add nothing
		return hinted(f, hints[f.Cause][0], PlainHint(f.Cause))
	}
	return &refusal{text: ProtocolText(f, f.Text), err: f}
}

// withEnding is hinted for a failure whose text has the ending for others already.
func withEnding(f *queuewire.Failure, commandLine, others string) error {
	return hinted(jobs.Explained(strings.TrimSuffix(f.Text, others), f), commandLine, others)
}

// askQueue returns some details of a queue. It may be without its topic.
func askQueue(ctx context.Context, c *Client, d queuewire.Describe) (*QueueState, error) {
	told, err := remoteCluster{c}.describe(ctx, d)
	if err != nil {
		return nil, err
	}
	return jobs.StateOf(&told)
}

// PageOfQueues returns a page of the queues. more says that others follow. Apache Kafka has no pages,
// so all its queues are read, and without l.Most all are returned.
func PageOfQueues(ctx context.Context, c *Client, l queuewire.List) (queues []QueueState, more bool, _ error) {
	a, err := c.call(ctx, Queue{}, queuewire.Call{List: &l})
	if err != nil {
		return nil, false, err
	}
	if a == nil {
		return pageOfGroups(ctx, c, l)
	}
	queues, err = jobs.StatesOf(a.Page.Queues)
	return queues, a.Page.More && len(queues) > 0, err
}

// FindQueues returns the queues of all pages.
func FindQueues(ctx context.Context, c *Client, l queuewire.List) ([]QueueState, error) {
	all := []QueueState{}
	for {
		page, more, err := PageOfQueues(ctx, c, l)
		all = append(all, page...)
		if !more {
			return all, err
		}
		l.After = page[len(page)-1].Key()
	}
}

// KnownQueues returns the names of the queues, as far as the brokers tell them soon. It is for remarks of other verbs.
func KnownQueues(ctx context.Context, c *Client) (all []Queue) {
	ctx, cancel := context.WithTimeout(ctx, min(askTimeout, c.options.Timeout/4))
	defer cancel()
	for l := (queuewire.List{}); ; l.After = all[len(all)-1] {
		a, _ := c.call(ctx, Queue{}, queuewire.Call{List: &l})
		if a == nil || len(a.Page.Queues) == 0 {
			return all
		}
		for i := range a.Page.Queues {
			all = append(all, a.Page.Queues[i].Queue)
		}
		if !a.Page.More {
			return all
		}
	}
}

// ErrNoFileCalls is the error of CallFile with Apache Kafka.
var ErrNoFileCalls = errors.New("these brokers cannot do this (Fanfold 0.5 or later is required)")

// CallFile sends a call of package apply to a node, and returns the answer's JSON.
func (c *Client) CallFile(ctx context.Context, call json.RawMessage) (json.RawMessage, error) {
	switch a, _, err := c.send(ctx, queuewire.Call{File: call}); {
	case err != nil:
		return nil, err
	case a == nil:
		return nil, ErrNoFileCalls
	case a.Failure != nil:
		return nil, a.Failure
	default:
		return a.File, nil
	}
}
