package broker

import (
	"fmt"

	"github.com/fanfold/fanfold/internal/wire"
	"github.com/fanfold/fanfold/log"
)

// sendFile sends records from their file to the socket within the kernel. If there is no
// file, it sends nothing and returns false.
func (w *answerWriter) sendFile(r log.Range) (sent bool, err error) {
	file := r.BorrowFile()
	if file == nil {
		return false, nil
	}
	defer r.ReturnFile()
	if err := w.flushMore(); err != nil {
		return true, err
	}
	pos, end := r.Pos(), r.Pos()+int64(r.Len())
	for pos < end {
		if err := w.extendDeadline(); err != nil {
			return true, err
		}
		n, err := wire.SendFile(w.c.raw, file, pos, int(min(end-pos, stepBytes)))
		pos += int64(n)
		w.c.srv.metrics.bytesOut.Add(float64(n))
		if err != nil {
			return true, fmt.Errorf("send records: %w", err)
		}
	}
	return true, nil
}

// flushMore writes the gathered bytes, and tells the kernel that more will follow at once.
// So both are sent together.
func (w *answerWriter) flushMore() error {
	if len(w.buf) == 0 {
		return nil
	}
	if err := w.extendDeadline(); err != nil {
		return err
	}
	sent, err := wire.WriteMore(w.c.raw, w.buf)
	w.c.srv.metrics.bytesOut.Add(float64(sent))
	w.buf = w.buf[:0]
	if err != nil {
		return fmt.Errorf("write answer: %w", err)
	}
	return nil
}
