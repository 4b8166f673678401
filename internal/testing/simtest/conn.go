package simtest

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// errNotSent says that a request did not leave the client, so it was not carried out.
var errNotSent = errors.New("the request was not sent")

// conn is one connection of a client. It has one request at a time.
type conn struct {
	nc     net.Conn
	format *kmsg.RequestFormatter
	next   int32
	out    []byte
	in     []byte // the last answer that was read
}

// The headers of answers. ApiVersions has the old one in all versions.
const (
	apiVersionsKey  = 18
	maxAnswerBytes  = 64 << 20
	answerHeadBytes = 8 // size and correlation id
)

// ask sends a request in the version that it has, and reads its answer. What the answer
// points to is valid until the next call. Of ctx only the deadline counts: if a request was
// sent, its result is known within the timeout.
func (c *conn) ask(ctx context.Context, req kmsg.Request, timeout time.Duration) (kmsg.Response, error) {
	deadline := time.Now().Add(timeout)
	if at, ok := ctx.Deadline(); ok && at.Before(deadline) {
		deadline = at
	}
	if err := c.send(req, deadline); err != nil {
		return nil, err
	}
	body, err := c.answer()
	if err != nil {
		return nil, fmt.Errorf("read answer: %w", err)
	}
	if req.IsFlexible() && req.Key() != apiVersionsKey {
		if len(body) == 0 || body[0] != 0 {
			return nil, errors.New("read answer: its header has tagged fields")
		}
		body = body[1:]
	}
	resp := req.ResponseKind()
	if err := resp.ReadFrom(body); err != nil {
		return nil, fmt.Errorf("decode answer of key %d version %d: %w", req.Key(), req.GetVersion(), err)
	}
	return resp, nil
}

// send sends a request. The answer must come before the deadline.
func (c *conn) send(req kmsg.Request, deadline time.Time) error {
	_ = c.nc.SetDeadline(deadline) // this never fails on an open connection
	c.next++
	c.out = c.format.AppendRequest(c.out[:0], req, c.next)
	if _, err := c.nc.Write(c.out); err != nil {
		return fmt.Errorf("send request: %w", err)
	}
	return nil
}

// answer reads the next answer, and returns what follows its correlation id.
func (c *conn) answer() ([]byte, error) {
	var head [answerHeadBytes]byte
	if _, err := io.ReadFull(c.nc, head[:]); err != nil {
		return nil, err
	}
	size := int(int32(binary.BigEndian.Uint32(head[:]))) - 4
	if size < 0 || size > maxAnswerBytes {
		return nil, fmt.Errorf("its size is %d", size)
	}
	if id := int32(binary.BigEndian.Uint32(head[4:])); id != c.next {
		return nil, fmt.Errorf("it is of request %d, and %d was asked", id, c.next)
	}
	if cap(c.in) < size {
		c.in = make([]byte, size)
	}
	c.in = c.in[:size]
	if _, err := io.ReadFull(c.nc, c.in); err != nil {
		return nil, err
	}
	return c.in, nil
}
