package client

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestWhatWaitingCannotCure(t *testing.T) {
	missing, hungUp := error(kerr.UnknownTopicOrPartition), error(&kgo.ErrFirstReadEOF{})
	for name, c := range map[string]struct {
		results []error // six seconds apart
		ends    bool    // with the last one
	}{
		"wrong password":      {[]error{kerr.SaslAuthenticationFailed}, true},
		"no broker":           {[]error{io.EOF, io.EOF, io.EOF}, false},
		"topic is gone":       {[]error{nil, missing, missing, missing}, true},
		"topic is made again": {[]error{missing, missing, nil, missing, missing}, false},
		"no login":            {[]error{hungUp, hungUp}, true},
		"listener has no TLS": {[]error{errNoHandshake, errNoHandshake}, true},
		"a broker restarts":   {[]error{nil, hungUp, hungUp, hungUp}, false},
	} {
		o, now := outage{rotation: &rotation{}}, time.Now()
		for i, result := range c.results {
			err := o.hopeless(result, now.Add(time.Duration(i)*6*time.Second))
			if (err != nil) != (c.ends && i == len(c.results)-1) {
				t.Errorf("%s, result %d: %v", name, i, err)
			}
		}
	}
}

func TestHandshakeThatIsCutOffEndsTheRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for last, want := range map[error]error{io.EOF: errNoHandshake, nil: context.DeadlineExceeded} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			err := new(outage).ask(ctx, &dialErrors{last: last}, func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
			if cancel(); !errors.Is(err, want) {
				t.Errorf("after %v, the error is %v", last, err)
			}
		}
	})
}

// franz-go reports a failure of the first request, ApiVersions, together with the connection that it has dialed.
func TestHangUpAfterDialingIsNotBlamedOnTheHandshake(t *testing.T) {
	var dials dialErrors
	dials.OnBrokerConnect(kgo.BrokerMetadata{}, 0, new(net.TCPConn), io.EOF)
	if err := dials.cutOff(); !errors.Is(err, errNoResponse) {
		t.Errorf("the error is %v", err)
	}
}

// With no broker answering, a message is lost when its lock has run out, and not before.
func TestLockRunsOutWithoutBroker(t *testing.T) {
	for lock, lostAfter := range map[time.Duration]time.Duration{30 * time.Second: 30 * time.Second, time.Second: leastLease} {
		now, p := time.Now(), &partition{member: &member{log: slog.Default()}}
		d := &delivery{part: p, came: now, renewed: now, until: now.Add(lock), left: 1, states: make([]incoming, 1)}
		in, w := &d.states[0], new(worker)
		in.source = d
		in.state.Store(working)
		p.add(d)
		ctx := w.context(t.Context())
		w.enter(in, 1, nil)
		if p.loseExpired(now.Add(lostAfter - time.Millisecond)); ctx.Err() != nil {
			t.Errorf("a lock of %v is lost early", lock)
		}
		if p.loseExpired(now.Add(lostAfter + time.Millisecond)); !errors.Is(context.Cause(ctx), ErrLost) || p.busy() {
			t.Errorf("a lock of %v is not lost", lock)
		}
		in.leave()
	}
}

// A session with a new leader assumes a lock time until a response tells the real one.
func TestRenewalsFollowAShorterLock(t *testing.T) {
	const lock = 3 * time.Second
	for name, respond := range map[string]func(*session){
		"fetch": func(s *session) { s.fetched(&call{}, &kmsg.ShareFetchResponse{AcquisitionLockTimeoutMillis: 3000}) },
		"acknowledge": func(s *session) {
			s.acknowledged(&call{}, &kmsg.ShareAcknowledgeResponse{AcquisitionLockTimeoutMillis: 3000})
		},
	} {
		m := &member{log: slog.Default(), ready: newBuffer()}
		p, s := &partition{member: m}, newSession(m, 1)
		d := &delivery{part: p, left: 1, messages: make([]Message, 1), states: make([]incoming, 1)}
		d.states[0].state.Store(working)
		p.add(d)
		p.move(s)
		if _, renews := s.gather(time.Now(), s.partitions()); !renews {
			t.Fatal("a new session does not renew at once")
		}
		respond(s)
		soon := time.Now().Add(renewAfter(lock))
		planned := due(s.renewAt, soon)
		if _, renews := s.gather(soon, s.partitions()); !planned || !renews {
			t.Errorf("%s: the lock of %v is not renewed in time", name, lock)
		}
	}
}
