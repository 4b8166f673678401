// Package amqpwire is a client of AMQP for tests that need what libraries hide: wrong frames, exact
// times, and virtual time. It has one channel, whose number is 1.
package amqpwire

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
)

// FrameMax is the frame_max that the client asks for.
const FrameMax = 128 << 10

// Reply is a method that the broker has sent, with its content.
type Reply struct {
	Method     frame.Method
	Args       frame.Args
	Properties frame.Properties
	Body       []byte
	At         time.Time
}

// Closed is the broker's connection.close or channel.close.
type Closed struct {
	Code uint16
	Text string
}

func (c *Closed) Error() string { return fmt.Sprintf("%d %s", c.Code, c.Text) }

// Client is one connection. Only one goroutine may use it.
type Client struct {
	net.Conn
	replies chan *Reply // closed when the connection has ended
	aside   []*Reply    // have come while Await waited for another
}

// mostUnread is how many replies the client reads ahead.
const mostUnread = 4096

// New takes a connection on which nothing was sent. Close the Client at the end.
func New(nc net.Conn) *Client {
	c := &Client{Conn: nc, replies: make(chan *Reply, mostUnread)}
	go c.read()
	return c
}

// Close closes the socket without a word.
func (c *Client) Close() error {
	err := c.Conn.Close()
	c.AwaitEnd()
	return err
}

// AwaitEnd drops all replies until the broker's output has ended.
func (c *Client) AwaitEnd() {
	for range c.replies { //nolint:revive // it waits for the reader
	}
}

func (c *Client) read() {
	defer close(c.replies)
	in := bufio.NewReaderSize(c.Conn, FrameMax+frame.Overhead)
	var r *Reply
	for size, need := uint64(0), frame.Overhead; ; {
		b, err := in.Peek(need)
		if err != nil {
			return
		}
		f, n, err := frame.Parse(b, FrameMax)
		if need = n; err != nil {
			return
		} else if n > len(b) {
			continue
		}
		payload, complete := append([]byte{}, f.Payload...), false
		_, _ = in.Discard(n) // they are in the buffer
		switch need = frame.Overhead; f.Type {
		case frame.TypeMethod:
			r = &Reply{}
			r.Method, r.Args = frame.ParseMethod(payload)
			complete = r.Method != frame.BasicDeliver && r.Method != frame.BasicGetOk && r.Method != frame.BasicReturn
		case frame.TypeHeader:
			var properties []byte
			if _, size, properties, err = frame.ParseHeader(payload); err != nil || r.Properties.Parse(properties) != nil {
				return
			}
			complete = size == 0
		case frame.TypeBody:
			r.Body = append(r.Body, payload...)
			complete = uint64(len(r.Body)) >= size
		}
		if complete {
			r.At = time.Now()
			c.replies <- r
		}
	}
}

// Method begins a method of the connection or of the channel.
func Method(m frame.Method) frame.Writer {
	if m.Class() == frame.ConnectionOpen.Class() {
		return frame.Begin(nil, 0, m)
	}
	return frame.Begin(nil, 1, m)
}

// Send sends a method. If that fails, the next reply says so.
func (c *Client) Send(w frame.Writer) { _, _ = c.Write(w.End()) }

// Publish sends a message.
func (c *Client) Publish(exchange, key string, p *frame.Properties, body []byte) {
	b := Method(frame.BasicPublish).Uint16(0).Short(exchange).Short(key).Bits().End()
	_, _ = c.Write(frame.AppendContent(b, 1, p, body, FrameMax)) // as in Send
}

// Await returns the next reply that is one of these methods. Others are kept for later. The error is a
// *Closed, io.EOF, or that of ctx.
func (c *Client) Await(ctx context.Context, methods ...frame.Method) (*Reply, error) {
	for i := 0; ; i++ {
		if i == len(c.aside) {
			select {
			case r, open := <-c.replies:
				if !open {
					return nil, io.EOF
				}
				c.aside = append(c.aside, r)
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		r := c.aside[i]
		if a := r.Args; r.Method == frame.ConnectionClose || r.Method == frame.ChannelClose {
			return nil, &Closed{a.Uint16(), a.Short()}
		}
		for _, m := range methods {
			if r.Method == m {
				c.aside = append(c.aside[:i], c.aside[i+1:]...)
				return r, nil
			}
		}
	}
}

// Call sends a method, and returns the answer, which is the method with the next number.
func (c *Client) Call(ctx context.Context, w frame.Writer) (*Reply, error) {
	b := w.End()
	f, _, err := frame.Parse(b, len(b))
	if err != nil {
		return nil, err
	}
	m, _ := frame.ParseMethod(f.Payload)
	_, _ = c.Write(b) // as in Send
	return c.Await(ctx, m+1)
}

// Do calls methods, one after the other, until one fails.
func (c *Client) Do(ctx context.Context, methods ...frame.Writer) error {
	for _, w := range methods {
		if _, err := c.Call(ctx, w); err != nil {
			return err
		}
	}
	return nil
}

// Open logs in as guest, and opens the channel. heartbeat is in seconds; the client sends none.
func (c *Client) Open(ctx context.Context, heartbeat uint16) error {
	return c.OpenAs(ctx, "guest", "guest", heartbeat)
}

// OpenAs is Open for another user.
func (c *Client) OpenAs(ctx context.Context, user, password string, heartbeat uint16) error {
	_, err := c.Write([]byte(frame.Greeting))
	can := frame.Table{"connection.blocked": true, "consumer_cancel_notify": true, "authentication_failure_close": true}
	c.Send(Method(frame.ConnectionStartOk).Table(frame.Table{"capabilities": can}).Short("PLAIN").Long("\x00" + user + "\x00" + password).Short("en_US"))
	c.Send(Method(frame.ConnectionTuneOk).Uint16(2047).Uint32(FrameMax).Uint16(heartbeat))
	return errors.Join(err, c.Do(ctx, Method(frame.ConnectionOpen).Short("/").Short("").Bits(), Method(frame.ChannelOpen).Short("")))
}
