//go:build processes && unix

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/auth/sigv4"
)

const (
	eventsTopic = "events" // of SNS
	eventsARN   = "arn:aws:sns:us-east-1:000000000000:" + eventsTopic
	pushQueue   = "pushes"

	// The paths of the endpoint.
	pushPath, snsPath = "/push", "/sns"
)

// soakWebhooks is the part of a soak in which the brokers call an endpoint. An SNS topic has an HTTP subscription and
// a subscribed push queue, so each confirmed message must arrive on two paths.
type soakWebhooks struct {
	*soak
	token atomic.Pointer[string] // confirms the HTTP subscription
	calls atomic.Int64

	mu      sync.Mutex
	awaited map[webhookCall]time.Time // since when
}

type webhookCall struct{ path, message string }

func (s *soak) beginWebhooks() *soakWebhooks {
	w := &soakWebhooks{soak: s, awaited: map[webhookCall]time.Time{}}
	endpoint := httptest.NewServer(w)
	s.t.Cleanup(endpoint.Close)
	s.require("create "+pushQueue, func() error {
		return s.commandAs("admin", "queue", "create", pushQueue, "--push", endpoint.URL+pushPath, "--push-timeout", "10s",
			"--max-deliveries", "100", "--backoff", "100ms", "--max-backoff", "1s")
	})
	setUp := func(action string, fields ...string) {
		s.require(action, func() error { return w.callSNS(s.ports[0], action, fields...) })
	}
	setUp("CreateTopic", "Name", eventsTopic)
	setUp("Subscribe", "Protocol", "sqs", "Endpoint", "arn:aws:sqs:us-east-1:000000000000:"+pushQueue,
		"Attributes.entry.1.key", "RawMessageDelivery", "Attributes.entry.1.value", "true")
	setUp("Subscribe", "Protocol", "http", "Endpoint", endpoint.URL+snsPath,
		"Attributes.entry.1.key", "DeliveryPolicy", "Attributes.entry.1.value",
		`{"healthyRetryPolicy": {"minDelayTarget": 1, "maxDelayTarget": 1, "numRetries": 100}}`)
	s.require("receive the subscription's token", func() error {
		if w.token.Load() == nil {
			return io.ErrNoProgress
		}
		return nil
	})
	setUp("ConfirmSubscription", "Token", *w.token.Load())
	s.progress.add(pushPath+" calls", 0)
	s.progress.add(snsPath+" calls", 0)
	s.client(w.publish)
	return w
}

// callSNS calls an action on the topic. fields has names and values in turn.
func (w *soakWebhooks) callSNS(node soakPorts, action string, fields ...string) error {
	form := url.Values{"Version": {"2010-03-31"}, "Action": {action}, "TopicArn": {eventsARN}}
	for i := 0; i < len(fields); i += 2 {
		form.Set(fields[i], fields[i+1])
	}
	body := form.Encode()
	ctx, cancel := context.WithTimeout(w.life, callWithin)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+node.sqs, strings.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	key := w.logins.keys["notifier"]
	sigv4.Sign(req, []byte(body), key.ID, key.Secret, "us-east-1", "sns", time.Now())
	resp, err := w.web.RoundTrip(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("status %d: %s", resp.StatusCode, text)
	}
	return err
}

// publish publishes at any node until the load ends.
func (w *soakWebhooks) publish(_ uint32, random *rand.Rand) {
	for n := 0; pause(w.ctx, time.Duration(random.IntN(3000))*time.Millisecond); n++ {
		message := fmt.Sprint("event-", n)
		w.expect(message, true) // the calls can precede the response
		if err := w.callSNS(w.anyNode(random), "Publish", "Message", message); err != nil {
			w.expect(message, false)
		}
		if err := w.overdue(jobsFinishWithin); err != nil {
			w.complain("%v", err)
			return
		}
	}
}

// expect sets whether a message must arrive.
func (w *soakWebhooks) expect(message string, must bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, path := range []string{pushPath, snsPath} {
		if must {
			w.awaited[webhookCall{path, message}] = time.Now()
		} else {
			delete(w.awaited, webhookCall{path, message})
		}
	}
}

// overdue returns an error if a confirmed message has not arrived within a time.
func (w *soakWebhooks) overdue(limit time.Duration) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for call, since := range w.awaited {
		if time.Since(since) >= limit {
			return fmt.Errorf("%s was confirmed %v ago, and has not arrived at %s", call.message, time.Since(since).Round(time.Second), call.path)
		}
	}
	return nil
}

// ServeHTTP is the endpoint. It fails one call in ten.
func (w *soakWebhooks) ServeHTTP(response http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		response.WriteHeader(http.StatusInternalServerError) // the node was killed
		return
	}
	envelope := struct{ Message, Token string }{Message: string(body)}
	if r.URL.Path == snsPath {
		if err := json.Unmarshal(body, &envelope); err != nil {
			w.complain("SNS sent %q: %v", body, err)
		}
	}
	if envelope.Token != "" {
		w.token.Store(&envelope.Token)
		return
	}
	if w.calls.Add(1)%10 == 0 {
		response.WriteHeader(http.StatusInternalServerError)
		return
	}
	w.progress.add(r.URL.Path+" calls", 1)
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.awaited, webhookCall{r.URL.Path, envelope.Message})
}

func (w *soakWebhooks) end() {
	w.eventually("the last calls of the endpoint", func() error { return w.overdue(0) })
}
