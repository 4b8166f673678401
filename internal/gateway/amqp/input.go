package amqp

import (
	"errors"
	"os"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
)

// The buffer of a connection grows while reads fill it, and shrinks when they stop doing so.
const (
	leastInput  = 2 << 10
	usualInput  = 64 << 10 // only a larger frame makes it larger
	shrinkAfter = 16       // small reads in a row
)

// input is the bytes that were read and not handled yet.
type input struct {
	buf      []byte
	from, to int
	want     int // the size of the buffer for the next read
	small    int
}

func (in *input) discard() { in.from, in.to = 0, 0 }

var errInterrupted = errors.New("the reader is interrupted")

// next returns the next frame, which is valid until the next call. Meanwhile it closes channels that have failed.
func (c *conn) next() (frame.Frame, error) {
	for {
		if c.interrupted.Load() {
			if err := c.interruption(); err != nil {
				return frame.Frame{}, err
			}
		}
		if f, err := c.read(); err != errInterrupted {
			return f, err
		}
	}
}

func (c *conn) read() (frame.Frame, error) {
	for {
		f, size, err := frame.Parse(c.in.buf[c.in.from:c.in.to], c.frameMax)
		if err != nil {
			return f, errorf(FrameError, "%v", err)
		}
		if size <= c.in.to-c.in.from {
			c.in.from += size
			return f, nil
		}
		if err := c.fill(size); err != nil {
			return f, err
		}
	}
}

// fill reads once, into a buffer that has room for a frame of that size.
func (c *conn) fill(size int) error {
	c.uncork()
	if err := c.await(c.ctx, func() bool { return c.mu.backlog() < c.maxBacklog() }); err != nil {
		return errGone
	}
	in, rest := &c.in, c.in.buf[c.in.from:c.in.to]
	if in.want = max(in.want, size, leastInput); in.want != len(in.buf) {
		in.buf = make([]byte, in.want)
	}
	in.from, in.to = 0, copy(in.buf, rest)
	if c.interrupted.Load() {
		return errInterrupted
	}
	c.reading.Store(true)
	n, err := c.nc.Read(in.buf[in.to:])
	c.reading.Store(false)
	switch in.to += n; {
	case in.to == len(in.buf) && c.virtualHost != "":
		in.want, in.small = max(in.want, min(2*in.want, usualInput)), 0
	case in.to > len(in.buf)/8:
		in.small = 0
	default:
		if in.small++; in.small == shrinkAfter {
			in.want, in.small = in.want/2, 0
		}
	}
	switch {
	case n > 0:
		c.heard.Store(true)
	case errors.Is(err, os.ErrDeadlineExceeded) && c.socket.SetReadDeadline(time.Time{}) == nil:
		return errInterrupted
	case err != nil:
		return errGone
	}
	return nil
}
