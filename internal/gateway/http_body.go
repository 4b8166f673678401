package gateway

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync/atomic"

	"github.com/fanfold/fanfold/internal/text/units"
)

// A port handles at most maxBodies bytes of bodies at a time. Those up to SmallBody do not count: the
// limit of connections bounds them.
const (
	maxBodies = 64 << 20
	SmallBody = 4 << 10
)

// Errors of [Body.Read] that callers tell apart. After others the request is wrong.
var (
	ErrTooLarge = errors.New("the body is too large")
	ErrNoRoom   = fmt.Errorf("this node handles %s of bodies already; try again", units.FormatBytes(maxBodies))
)

// Bodies counts the bytes of the large bodies that a port is handling.
type Bodies struct{ bytes atomic.Int64 }

// Body is the body of one request. It can be used again after Release, and then keeps its buffer.
type Body struct {
	Bytes []byte

	of   *Bodies
	room int64 // what it has added to of
}

// Read reads a body of at most so many bytes. Call Release when the request is answered.
func (b *Body) Read(of *Bodies, r *http.Request, most int64) (err error) {
	if encoding := r.Header.Get("Content-Encoding"); encoding != "" && encoding != "identity" {
		return errors.New("a body cannot have a Content-Encoding; send it without compression")
	}
	b.of, b.Bytes = of, b.Bytes[:0]
	switch size := r.ContentLength; {
	case size > most:
		return ErrTooLarge
	case size < 0:
		err = b.readChunks(r.Body, most)
	default:
		if err = b.grow(size); err == nil {
			b.Bytes = b.Bytes[:size]
			_, err = io.ReadFull(r.Body, b.Bytes)
		}
	}
	switch {
	case err == nil, errors.Is(err, ErrNoRoom), errors.Is(err, ErrTooLarge):
		return err
	case errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Errorf("the body has not arrived within %d seconds; send less in one request", int(readWithin.Seconds()))
	}
	return fmt.Errorf("the body cannot be read: %w", err)
}

// readChunks reads a body of unknown length. Most such bodies are small, so the buffer grows only as
// the bytes come.
func (b *Body) readChunks(from io.Reader, most int64) error {
	for {
		if len(b.Bytes) == cap(b.Bytes) {
			if err := b.grow(min(most+1, max(SmallBody, 2*int64(len(b.Bytes))))); err != nil {
				return err
			}
		}
		n, err := from.Read(b.Bytes[len(b.Bytes):cap(b.Bytes)])
		switch b.Bytes = b.Bytes[:len(b.Bytes)+n]; {
		case int64(len(b.Bytes)) > most:
			return ErrTooLarge
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}
	}
}

// grow gives the body a buffer of a size, if the port has room for it.
func (b *Body) grow(size int64) error {
	if size > SmallBody {
		more := size - b.room
		if b.room = size; b.of.bytes.Add(more) > maxBodies {
			return ErrNoRoom
		}
	}
	if size > int64(cap(b.Bytes)) {
		b.Bytes = append(make([]byte, 0, size), b.Bytes...)
	}
	return nil
}

// Release makes room for other bodies.
func (b *Body) Release() {
	if b.room > 0 {
		b.of.bytes.Add(-b.room)
		b.room = 0
	}
}
