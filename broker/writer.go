package broker

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/wire"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
)

const (
	// gatherBytes is how much is gathered before it is written.
	gatherBytes = 64 << 10
	// sendfileBytes is the size from which on the kernel sends records directly from their
	// file. For less, the additional system call costs more than copying (BenchmarkFetch).
	sendfileBytes = 64 << 10
	// stepBytes is how much is sent under one write deadline.
	stepBytes = 1 << 20
)

// answerWriter gathers the answers of a connection and writes them.
type answerWriter struct {
	c   *conn
	buf []byte // bytes that are not written yet
}

var writerPool = sync.Pool{New: func() any {
	return &answerWriter{buf: make([]byte, 0, 4<<10)}
}}

func newAnswerWriter(c *conn) *answerWriter {
	w := writerPool.Get().(*answerWriter)
	w.c = c
	return w
}

func (w *answerWriter) free() {
	if cap(w.buf) > 2*gatherBytes {
		return // a large buffer is not kept
	}
	w.c, w.buf = nil, w.buf[:0]
	writerPool.Put(w)
}

// sendRun sends the answers of a list of calls and finishes the calls. After an error it
// sends no more answers.
func (w *answerWriter) sendRun(run *call) error {
	var err error
	for k := run; k != nil; {
		next := k.next
		if err == nil {
			err = k.answer.send(w, k)
		}
		k.finish()
		if err == nil && len(w.buf) >= gatherBytes {
			err = w.flush()
		}
		k = next
	}
	if err != nil {
		return err
	}
	return w.flush()
}

// flush writes the gathered bytes.
func (w *answerWriter) flush() error {
	for rest := w.buf; len(rest) > 0; {
		if err := w.extendDeadline(); err != nil {
			return err
		}
		n, err := w.c.stream.Write(rest[:min(len(rest), stepBytes)])
		w.c.srv.metrics.bytesOut.Add(float64(n))
		if err != nil {
			return fmt.Errorf("write answer: %w", err)
		}
		rest = rest[n:]
	}
	w.buf = w.buf[:0]
	return nil
}

// extendDeadline gives the client the full write timeout again, or at least three quarters
// of it.
func (w *answerWriter) extendDeadline() error {
	timeout := w.c.srv.cfg.WriteTimeout
	now := time.Now()
	if w.c.writeDeadline.Sub(now) > timeout*3/4 {
		return nil
	}
	w.c.writeDeadline = now.Add(timeout)
	return w.c.nc.SetWriteDeadline(w.c.writeDeadline)
}

// sendChunks sends a response whose records are stored in the log. sendRecords sends
// those of one tag.
func (w *answerWriter) sendChunks(chunks []protocol.Chunk, sendRecords func(tag int) error) (err error) {
	for i := range chunks {
		if chunks[i].RecordBytes > 0 {
			err = sendRecords(chunks[i].Tag)
		} else {
			w.buf = append(w.buf, chunks[i].Bytes...)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// sendRange sends stored records, directly from their file if that is possible and worth
// it.
func (w *answerWriter) sendRange(r log.Range) error {
	if r.Len() >= sendfileBytes && w.c.raw != nil {
		if sent, err := w.sendFile(r); sent || err != nil {
			return err
		}
	}
	return w.copyRange(r)
}

// copyRange reads stored records into the buffer, and writes whenever it is full. With TLS, it
// writes more at once, and all writes but the last end with a full record.
func (w *answerWriter) copyRange(r log.Range) error {
	full := gatherBytes
	if w.c.raw == nil {
		full = wire.EncryptedBytes
	}
	for off, rest := int64(0), int64(r.Len()); rest > 0; {
		at, room := len(w.buf), full
		if w.c.raw == nil {
			room -= at % wire.RecordBytes
		}
		n := min(rest, int64(room))
		w.buf = slices.Grow(w.buf, int(n))[:at+int(n)]
		if _, err := r.ReadAt(w.buf[at:], off); err != nil {
			return fmt.Errorf("read records: %w", err)
		}
		off, rest = off+n, rest-n
		if len(w.buf) >= full {
			if err := w.flush(); err != nil {
				return err
			}
		}
	}
	return nil
}
