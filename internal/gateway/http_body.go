package gateway

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/fanfold/fanfold/internal/budget"
)

// SmallBody is the size up to which a body takes no room in the budget. The limit of connections bounds these.
const SmallBody = 4 << 10

// Errors of [Body.Read] that callers tell apart. After others the request is wrong.
var (
	ErrTooLarge = errors.New("the body is too large")
	ErrNoRoom   = errors.New("this node handles as many bytes of bodies as gateways.max.bytes allows; try again")
)

// Body is the body of one request. It can be used again after Release, and then keeps its buffer.
type Body struct {
	Bytes []byte
	// Unproven says that the login is checked after Read, because a signature covers the body.
	Unproven bool

	upload *budget.Upload // nil: it is small
}

// Read reads a body of at most so many bytes. Call Release when the request is answered.
func (b *Body) Read(of *budget.Uploads, w http.ResponseWriter, r *http.Request, most int64) error {
	b.Bytes = b.Bytes[:0]
	if encoding := r.Header.Get("Content-Encoding"); encoding != "" && encoding != "identity" {
		return errors.New("a body cannot have a Content-Encoding; send it without compression")
	}
	size := r.ContentLength
	if size > most {
		return ErrTooLarge
	}
	if size < 0 {
		size = most + 1
	}
	err := b.fill(r.Body, min(size, SmallBody))
	if err == nil && size > SmallBody {
		err = b.readRest(of, w, r, size)
	}
	if int64(len(b.Bytes)) > most {
		err = ErrTooLarge
	}
	if err == nil || errors.Is(err, io.EOF) {
		return nil
	}
	b.Release() // the answer may take long to send
	b.Bytes = nil
	switch {
	case errors.Is(err, ErrNoRoom), errors.Is(err, ErrTooLarge):
		return err
	case errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Errorf("the body has not arrived within %d seconds; send less in one request", int(readWithin.Seconds()))
	}
	return fmt.Errorf("the body cannot be read: %w", err)
}

// readRest takes room as the bytes arrive, and not as the header claims.
func (b *Body) readRest(of *budget.Uploads, w http.ResponseWriter, r *http.Request, size int64) (err error) {
	b.upload = of.Begin(size, b.Unproven, func() {
		_ = http.NewResponseController(w).SetReadDeadline(time.Unix(1, 0)) // it fails if the connection is closed
	})
	for held := int64(0); err == nil && held < size; {
		next := min(size, 4*int64(len(b.Bytes)))
		if err = b.Reserve(r.Context(), next-held); err == nil {
			err = b.fill(r.Body, next)
		}
		held = next
	}
	if !b.upload.Finish() {
		w.Header().Set("Connection", "close")
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(readWithin)) // for Drain, which takes no room
		return ErrNoRoom
	}
	return err
}

// fill reads until the body has that size.
func (b *Body) fill(from io.Reader, size int64) error {
	if size > int64(cap(b.Bytes)) {
		b.Bytes = append(make([]byte, 0, size), b.Bytes...)
	}
	for int64(len(b.Bytes)) < size {
		n, err := from.Read(b.Bytes[len(b.Bytes):size])
		b.Bytes = b.Bytes[:len(b.Bytes)+n]
		if b.upload != nil {
			b.upload.Arrived(n)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Reserve takes more room until Release, such as for a copy of the body. The error is ErrNoRoom.
func (b *Body) Reserve(ctx context.Context, bytes int64) error {
	if b.upload != nil && !b.upload.Grow(ctx, bytes) {
		return ErrNoRoom
	}
	return nil
}

// Release makes room for other bodies.
func (b *Body) Release() {
	if b.upload != nil {
		b.upload.Release()
		b.upload = nil
	}
}

// maxDrained is how much Drain reads.
const maxDrained = 64 << 20

// Drain reads and drops the body of a refused request. Most clients read the answer only after they have
// sent all, and would see a broken connection.
func Drain(r *http.Request) {
	if r.Header.Get("Expect") == "" {
		_, _ = io.CopyN(io.Discard, r.Body, maxDrained) // if that fails, the connection is closed
	}
}
