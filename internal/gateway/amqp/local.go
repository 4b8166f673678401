package amqp

import (
	"cmp"
	"context"
	"io"
	"math"
	"net"
	"slices"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// The management API publishes and gets over a connection in memory, so the rules and rights are those of any client.

// Publish returns when a message is confirmed. routed says whether it has reached a queue.
func (g *Gateway) Publish(ctx context.Context, c queueapi.Caller, virtualHost string, m *message.Message) (routed bool, err error) {
	err = g.withLocalClient(ctx, c, virtualHost, func(l *localClient) error {
		out := localMethod(frame.ConfirmSelect).Bits(true).End()
		out = frame.Begin(out, localChannel, frame.BasicPublish).Uint16(0).Short(m.Exchange).Short(m.Key).Bits(true).End()
		answer, _, err := l.call(frame.AppendContent(out, localChannel, &m.Properties, m.Body, offeredFrameMax))
		if answer == frame.BasicNack {
			return errorf(PreconditionFailed, "the message is not confirmed: a queue is full, or cannot store it now")
		}
		routed = answer == frame.BasicAck
		return err
	})
	return routed, err
}

// Get says which messages to get, and what then becomes of them.
type Get struct {
	Queue    Name
	Count    int
	MaxBytes int // no further message is taken when the earlier ones have so many
	Verdict  queueapi.Verdict
}

// Got is the answer to one basic.get.
type Got struct {
	message.Message
	Redelivered bool
	Left        uint32 // ready messages behind it
}

// Get passes some messages to deliver. If that fails they are requeued, and otherwise they get their verdict.
func (g *Gateway) Get(ctx context.Context, c queueapi.Caller, get Get, deliver func([]Got) error) error {
	return g.withLocalClient(ctx, c, get.Queue.VirtualHost, func(l *localClient) error {
		var all []Got
		for bytes := 0; len(all) < get.Count && bytes < get.MaxBytes; {
			got, found, err := l.get(get.Queue.Name)
			if err != nil {
				return err
			}
			if !found {
				break
			}
			all, bytes = append(all, got), bytes+got.Size()
		}
		if err := deliver(all); err != nil {
			return err
		}
		verdict := localMethod(frame.BasicNack).Uint64(0).Bits(true, get.Verdict == queueapi.Release)
		if get.Verdict == queueapi.Ack {
			verdict = localMethod(frame.BasicAck).Uint64(0).Bits(true)
		}
		_, _, err := l.call(closeFrame(frame.Begin(verdict.End(), localChannel, frame.ChannelClose), &Error{}, 0).End())
		return err
	})
}

// localClient is the client's end of such a connection. It has one channel.
type localClient struct{ pipe net.Conn }

const localChannel = 1

func localMethod(m frame.Method) frame.Writer { return frame.Begin(nil, localChannel, m) }

func (g *Gateway) withLocalClient(ctx context.Context, caller queueapi.Caller, virtualHost string, use func(*localClient) error) error {
	if err := g.checkHost(ctx, virtualHost); err != nil {
		return translate(err)
	}
	near, far := net.Pipe()
	hangUp := func() { _ = near.Close() } // a pipe has no error
	defer hangUp()
	defer context.AfterFunc(ctx, hangUp)()
	defer context.AfterFunc(g.running, hangUp)()
	g.spawn(func() {
		c := g.newConn(far, caller)
		c.user, c.virtualHost, c.frameMax, c.channelMax = caller.Principal.Name, virtualHost, offeredFrameMax, localChannel
		if caller.Principal == principal.Anonymous {
			c.user = guest
		}
		c.serve(nil)
	})
	l := &localClient{near}
	if _, _, err := l.call(localMethod(frame.ChannelOpen).Short("").End()); err != nil {
		return translate(err)
	}
	return translate(use(l))
}

// call sends frames, and returns the next method. If that closes the channel, its reason is the error.
func (l *localClient) call(frames []byte) (_ frame.Method, none frame.Args, _ error) {
	if _, err := l.pipe.Write(frames); err != nil {
		return 0, none, errGone
	}
	payload, err := l.read()
	m, a := frame.ParseMethod(payload)
	if m == frame.ChannelClose || m == frame.ConnectionClose {
		return m, none, &Error{a.Uint16(), a.Short()}
	}
	return m, a, err
}

// read returns the payload of the next frame.
func (l *localClient) read() ([]byte, error) {
	for b := []byte(nil); ; {
		f, size, err := frame.Parse(b, math.MaxInt32) // the other end is this process
		if err != nil || size <= len(b) {
			return f.Payload, err
		}
		has := len(b)
		b = slices.Grow(b, size-has)[:size]
		if _, err := io.ReadFull(l.pipe, b[has:]); err != nil {
			return nil, errGone
		}
	}
}

func (l *localClient) get(queue string) (got Got, found bool, _ error) {
	answer, a, err := l.call(localMethod(frame.BasicGet).Uint16(0).Short(queue).Bits(false).End())
	if answer != frame.BasicGetOk {
		return got, false, err
	}
	_, got.Redelivered, got.Exchange, got.Key, got.Left = a.Uint64(), a.Bits()[0], a.Short(), a.Short(), a.Uint32()
	header, err := l.read()
	_, size, properties, wrong := frame.ParseHeader(header)
	err = cmp.Or(err, wrong, got.Properties.Parse(properties))
	got.Body = make([]byte, 0, size)
	for err == nil && uint64(len(got.Body)) < size {
		var part []byte
		part, err = l.read()
		got.Body = append(got.Body, part...)
	}
	return got, err == nil, err
}
