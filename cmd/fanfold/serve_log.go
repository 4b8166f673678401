package main

import (
	"bytes"
	"fmt"
	"io"
	"sync/atomic"
	"time"
)

const (
	// logPatience is how long a goroutine waits for its line to be written.
	logPatience = 250 * time.Millisecond
	// maxQueuedLines is how many lines are kept while the log's destination does not respond.
	maxQueuedLines = 1000
)

// logWriter keeps a log on a hanging disk, or in a pipe that nobody reads, from stopping the goroutines that log.
// Those include the ones that take the node out of service. While the destination responds, Write returns only when
// its line is written, so a crash loses no line.
type logWriter struct {
	lines   chan logLine
	done    chan struct{} // closed to end run
	stalled atomic.Bool   // a line has exceeded logPatience, and none has been written since
	dropped atomic.Int64
}

type logLine struct {
	text    []byte
	written chan struct{}
}

// newLogWriter starts the goroutine that writes. close does not wait for it, because it may be blocked for good.
func newLogWriter(to io.Writer) *logWriter {
	w := &logWriter{lines: make(chan logLine, maxQueuedLines), done: make(chan struct{})}
	go w.run(to)
	return w
}

func (w *logWriter) run(to io.Writer) {
	for {
		select {
		case <-w.done:
			return
		case line := <-w.lines:
			_, _ = to.Write(line.text) // there is nowhere to report an error
			if dropped := w.dropped.Swap(0); dropped > 0 {
				_, _ = fmt.Fprintf(to, "fanfold: %d log lines were dropped, because standard error did not respond\n", dropped)
			}
			w.stalled.Store(false)
			close(line.written)
		}
	}
}

func (w *logWriter) Write(text []byte) (int, error) {
	line := logLine{bytes.Clone(text), make(chan struct{})}
	select {
	case w.lines <- line:
	default:
		w.dropped.Add(1)
		return len(text), nil
	}
	if !w.stalled.Load() {
		select {
		case <-line.written:
		case <-w.done:
		case <-time.After(logPatience):
			w.stalled.Store(true)
		}
	}
	return len(text), nil
}

// close gives the queued lines a moment to be written.
func (w *logWriter) close() {
	w.stalled.Store(false)
	_, _ = w.Write(nil) // it never fails
	close(w.done)
}
