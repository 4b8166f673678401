package broker

import (
	"bytes"
	"slices"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/wire"
	"github.com/fanfold/fanfold/protocol"
)

// Requests to coordinators wait without a goroutine. Some of them, such as JoinGroup, wait
// for minutes. They are passed to the machine on the reader's goroutine, so that the
// requests of a connection take effect in their order. The goroutine that takes the
// answering step also answers them.

// coordinatorStart is the type of api.start for requests to coordinators.
type coordinatorStart = func(*conn, *call, *wire.Buffer, []byte) error

// submission is a request to a coordinator, or a part of one.
type submission struct {
	submit func(machine.Token)
	failed func(*kerr.Error) kmsg.Response // makes the answer that has this error for everything
}

// toCoordinator makes the start function of a request to one coordinator.
func toCoordinator[R kmsg.Request](ask func(*conn, *call, R) submission) coordinatorStart {
	return func(c *conn, k *call, f *wire.Buffer, body []byte) error {
		req, err := decodeKept[R](k, f, body)
		if err != nil {
			return err
		}
		if c.refuses(k, req) {
			return nil
		}
		s := ask(c, k, req)
		t := &coordinatorCall{conn: c, call: k, failed: s.failed}
		c.push(k)
		s.submit(t)
		t.submitted()
		return nil
	}
}

// toCoordinators makes the start function of a request that several coordinators may have
// to answer. split divides it into parts. join merges the answers, which come in the order
// of the parts.
func toCoordinators[R kmsg.Request](split func(*conn, *call, R) []submission, join func(R, []kmsg.Response) kmsg.Response) coordinatorStart {
	return func(c *conn, k *call, f *wire.Buffer, body []byte) error {
		req, err := decodeKept[R](k, f, body)
		if err != nil {
			return err
		}
		if c.refuses(k, req) {
			return nil
		}
		parts := split(c, k, req)
		t := &coordinatorCall{conn: c, call: k}
		g := newGathering(len(parts), func(all []kmsg.Response) { t.answer(join(req, all)) })
		c.push(k)
		for i, p := range parts {
			p.submit(&gathered{g, i, p.failed})
		}
		g.done() // needed if there are no parts
		t.submitted()
		return nil
	}
}

// refuses answers a request that its client may not send, and reports whether it did.
func (c *conn) refuses(k *call, req kmsg.Request) bool {
	refused := c.authorize(k, req)
	if refused == nil {
		if c.srv.cfg.Audit != nil && changesOf[k.header.Key] != nil {
			k.after = slices.Insert(k.after, 0, func(resp kmsg.Response) { c.auditChanges(k, req, resp) })
		}
		return false
	}
	k.answer = message{refused}
	c.push(k)
	c.complete(k, byReader)
	return true
}

// decodeKept decodes a request whose bytes may be kept.
func decodeKept[R kmsg.Request](k *call, f *wire.Buffer, body []byte) (R, error) {
	req, err := protocol.Decode(k.header.Key, k.header.Version, bytes.Clone(body))
	f.Free()
	if err != nil {
		k.finish()
		var none R
		return none, badInputf("%v", err)
	}
	return req.(R), nil
}

// coordinatorCall is a call that a coordinator answers.
type coordinatorCall struct {
	conn   *conn
	call   *call
	failed func(*kerr.Error) kmsg.Response
	state  atomic.Int32
}

// responseOf returns a coordinator's answer, which may be an error, as a response.
func responseOf(answer any, failed func(*kerr.Error) kmsg.Response) kmsg.Response {
	if err, ok := answer.(*kerr.Error); ok {
		return failed(err)
	}
	return answer.(kmsg.Response)
}

// States of a coordinatorCall.
const (
	callSubmitting int32 = iota // the reader is still submitting it
	callEarly                   // it was answered while the reader was submitting it
	callWaiting                 // the reader has finished its part
)

// Answered gets the coordinator's answer (machine.Token).
func (t *coordinatorCall) Answered(answer any) { t.answer(responseOf(answer, t.failed)) }

// Refused answers with an error (machine.Token).
func (t *coordinatorCall) Refused(err *kerr.Error) { t.answer(t.failed(err)) }

func (t *coordinatorCall) answer(resp kmsg.Response) {
	t.call.answer = message{resp}
	if !t.state.CompareAndSwap(callSubmitting, callEarly) {
		t.conn.complete(t.call, byCallback)
	}
}

// submitted ends the reader's part. If the call is answered already, the reader sends the
// answer itself.
func (t *coordinatorCall) submitted() {
	if !t.state.CompareAndSwap(callSubmitting, callWaiting) {
		t.conn.complete(t.call, byReader)
	}
}

// gathering waits for the answers to all parts of a request.
type gathering struct {
	left atomic.Int32 // missing answers, plus one for the reader
	all  []kmsg.Response
	then func([]kmsg.Response)
}

func newGathering(parts int, then func([]kmsg.Response)) *gathering {
	g := &gathering{all: make([]kmsg.Response, parts), then: then}
	g.left.Store(int32(parts) + 1)
	return g
}

func (g *gathering) done() {
	if g.left.Add(-1) == 0 {
		g.then(g.all)
	}
}

// gathered waits for the answer to one part.
type gathered struct {
	*gathering
	at     int
	failed func(*kerr.Error) kmsg.Response
}

// Answered gets the coordinator's answer (machine.Token).
func (p *gathered) Answered(answer any) { p.answer(responseOf(answer, p.failed)) }

// Refused answers with an error (machine.Token).
func (p *gathered) Refused(err *kerr.Error) { p.answer(p.failed(err)) }

func (p *gathered) answer(resp kmsg.Response) {
	p.all[p.at] = resp
	p.done()
}
