package client

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// goneFor is how long a topic may be missing: it may be made again, and a broker may lag.
	goneFor = 10 * time.Second
	// hungUpFor is how long brokers may close each new connection without an answer. They do that if
	// TLS or a login is missing, but so does a proxy in front of a broker that is starting.
	hungUpFor = 5 * time.Second
)

// describeTopic asks a broker about a topic.
func describeTopic(ctx context.Context, kafka *kgo.Client, name string) (topicMetadata, error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	resp, err := req.RequestWith(ctx, kafka)
	if err != nil {
		return topicMetadata{}, err
	}
	if len(resp.Topics) != 1 {
		return topicMetadata{}, kerr.UnknownTopicOrPartition
	}
	t := topicMetadata{MetadataResponseTopic: &resp.Topics[0]}
	if resp.ClusterID != nil {
		t.cluster = *resp.ClusterID
	}
	return t, kerr.ErrorForCode(t.ErrorCode)
}

// topicMetadata is a broker's description of a topic.
type topicMetadata struct {
	*kmsg.MetadataResponseTopic
	cluster string // the id of the topic's cluster
}

// outage distinguishes temporary errors from permanent ones. It is not safe for concurrent use.
type outage struct {
	topic, group    string
	rotation        *rotation // of the client
	answered        bool      // a broker has answered at some time
	missing, hungUp time.Time // when each condition began; zero: it does not apply
}

// errHungUp means that a broker has closed a new connection before its first response.
var (
	errHungUp      = errors.New("the broker closes the connection")
	errNoHandshake = fmt.Errorf("%w during the TLS handshake; its listener may have no TLS", errHungUp)
	errNoResponse  = fmt.Errorf("%w without a response (is TLS missing?)", errHungUp)
)

// ask sends a request. Until a broker has answered, it gives up if a new connection is cut off:
// franz-go would try again for half a minute, and tell nothing.
func (o *outage) ask(ctx context.Context, dials *dialErrors, request func(context.Context) error) error {
	if o.answered {
		return request(ctx)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		for wait.For(ctx, hungUpFor/4) {
			if cause := dials.cutOff(); cause != nil {
				cancel(cause)
			}
		}
	})
	err := request(ctx)
	cancel(nil)
	watching.Wait()
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, errHungUp) {
		return cause
	}
	return err
}

// cutOff returns an errHungUp if the last connection was closed while franz-go was setting it up, and otherwise nil.
func (d *dialErrors) cutOff() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	op, _ := errors.AsType[*net.OpError](d.last)
	closed := errors.Is(d.last, io.EOF) || op != nil && op.Op == "read" && !op.Timeout()
	switch {
	case !closed:
		return nil
	case d.dialed:
		return errNoResponse
	}
	return errNoHandshake
}

// hopeless records the result of a request such as describeTopic. It returns an error if retrying cannot help.
func (o *outage) hopeless(err error, now time.Time) error {
	lasts := func(since *time.Time, is bool, d time.Duration) bool {
		if !is {
			*since = time.Time{}
		} else if since.IsZero() {
			*since = now
		}
		return is && now.Sub(*since) >= d
	}
	code, fromBroker := errors.AsType[*kerr.Error](err)
	o.answered = o.answered || err == nil || fromBroker
	if err == nil {
		o.rotation.accepted.Store(true)
	}
	switch {
	case o.rotation.awaits(err):
	case lasts(&o.missing, code == kerr.UnknownTopicOrPartition, goneFor):
		return noTopic(o.topic)
	case lasts(&o.hungUp, !o.answered && (errors.As(err, new(*kgo.ErrFirstReadEOF)) || errors.Is(err, errHungUp)), hungUpFor), wrongTLS(err),
		code == kerr.SaslAuthenticationFailed, code == kerr.UnsupportedSaslMechanism, code == kerr.IllegalSaslState:
		return fmt.Errorf("connect to the brokers (check Config.TLS, User and Password): %w", err)
	case fromBroker && !code.Retriable:
		return fmt.Errorf("look for topic %s: %w", o.topic, withRight(err, "read", o.topic, o.group))
	}
	return nil
}

// firstContact watches a client's producer until a broker has answered it. franz-go would keep the
// messages and try for ever, even with a wrong password.
type firstContact struct {
	once    sync.Once
	over    sync.WaitGroup
	made    atomic.Bool           // a message was stored
	refusal atomic.Pointer[error] // why the messages were last given up
}

// watchFirstContact starts the goroutines that accompany the first messages.
func (c *Client) watchFirstContact() {
	c.contact.over.Go(c.awaitContact)
	c.contact.over.Go(c.logOldBroker)
}

// awaitContact probes the brokers until one responds. On a permanent error it fails the buffered messages, none of
// which has been sent.
func (c *Client) awaitContact() {
	ctx := c.producer.Context() // it ends with Close
	o := outage{rotation: &c.rotation}
	for failures := 0; wait.For(ctx, watchEvery) && !c.contact.made.Load(); {
		if c.room.records.Load() == 0 {
			continue
		}
		req := kmsg.NewPtrMetadataRequest()
		req.Topics = []kmsg.MetadataRequestTopic{}
		err := o.ask(ctx, &c.dials, func(ctx context.Context) error {
			_, err := req.RequestWith(ctx, c.producer)
			return err
		})
		if err == nil {
			return
		}
		if hopeless := o.hopeless(err, time.Now()); hopeless != nil && !c.contact.made.Load() {
			c.contact.refusal.Store(&hopeless)
			_ = c.producer.AbortBufferedRecords(ctx) // it fails only if the client is closed
		} else if failures++; failures == 2 && ctx.Err() == nil {
			c.log.Warn("no broker is responding; published messages wait for one", "cause", err)
		}
	}
}

func noTopic(name string) error {
	return fmt.Errorf("there is no topic %q; make the queue with: fanfold queue create %s, or a stream with: fanfold topic create %[2]s", name, name)
}

// wrongTLS reports whether the client and a broker do not agree on TLS.
func wrongTLS(err error) bool {
	if err == nil {
		return false
	}
	alert, _ := errors.AsType[*net.OpError](err)
	return errors.As(err, new(*tls.CertificateVerificationError)) || errors.As(err, new(tls.RecordHeaderError)) ||
		alert != nil && alert.Op == "remote error" ||
		strings.Contains(err.Error(), "tls alert") // franz-go has no type for an answer in TLS to plain text
}
