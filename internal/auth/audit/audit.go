// Package audit writes who did what to a file, one JSON object a line.
//
// When the file reaches its size limit, it is renamed to FILE.1 and replaces the previous one.
// Anybody can cause logins and refusals, so their sustained rate is limited to 100 entries a
// second, and a line says how many were dropped. Changes are always written.
//
// A goroutine runs while there are entries to write, and Close waits for it. So a disk that hangs does not prevent
// logins, which an operator needs to examine the node.
package audit

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"
)

// Entry is one line of the audit log.
type Entry struct {
	Time      time.Time `json:"time"`
	Event     string    `json:"event"` // one of the Event constants
	Principal string    `json:"principal,omitempty"`
	Address   string    `json:"address,omitempty"` // of the client
	Listener  string    `json:"listener,omitempty"`
	Client    string    `json:"client,omitempty"` // the client id, as the client says it
	Request   string    `json:"request,omitempty"`
	Mechanism string    `json:"mechanism,omitempty"`
	Operation string    `json:"operation,omitempty"`
	Resource  string    `json:"resource,omitempty"`
	Detail    string    `json:"detail,omitempty"`
	Error     string    `json:"error,omitempty"` // empty: it was done
	Omitted   int       `json:"omitted,omitempty"`
}

// Events.
const (
	Login       = "login"
	LoginFailed = "login-failed"
	Refused     = "refused" // by the ACLs
	Change      = "change"
	Omitted     = "omitted" // lines were left out
)

// The rate limit for events that anybody can cause.
const (
	perSecond = 100
	burst     = 1000
	maxText   = 256 // bytes of a text that a client has sent
)

const (
	// patience is how long Write waits for the file. After that, entries are queued until the file responds again.
	patience = time.Second
	// maxQueued is the number of queued entries from which logins and refusals are omitted, and changes wait.
	maxQueued = 1000
)

// queued is an entry that is not in the file yet.
type queued struct {
	entry   Entry
	written chan struct{}
}

// Log is an open file. A nil Log takes entries and does nothing.
type Log struct {
	path     string
	maxBytes int64
	errors   *slog.Logger

	writer  sync.WaitGroup
	stalled atomic.Bool // a write has taken longer than patience, and none has returned since

	// mu is never held during a call to the file system.
	mu struct {
		sync.Mutex
		queue   []queued // the writer runs while it is not empty, and is writing the first entry
		room    float64  // so many entries may come now
		refill  time.Time
		omitted int
	}

	out struct {
		sync.Mutex
		file    *os.File
		size    int64
		endless bool // no regular file, such as /dev/stdout: it has no size, and stays in its place
		failing bool
	}
}

// Open opens the file, or makes it. Only its owner and group can read it.
func Open(path string, maxBytes int64, errors *slog.Logger) (*Log, error) {
	l := &Log{path: path, maxBytes: maxBytes, errors: errors}
	l.mu.room, l.mu.refill = burst, time.Now()
	if err := l.open(); err != nil {
		return nil, fmt.Errorf("open the audit log: %w", err)
	}
	return l, nil
}

func (l *Log) open() error {
	f, err := os.OpenFile(l.path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err != nil {
		return errors.Join(err, f.Close())
	}
	l.out.file, l.out.size, l.out.endless = f, info.Size(), !info.Mode().IsRegular()
	return nil
}

// Close closes the file.
func (l *Log) Close() error {
	if l == nil {
		return nil
	}
	l.writer.Wait()
	l.out.Lock()
	defer l.out.Unlock()
	if l.out.file == nil {
		return nil
	}
	err := l.out.file.Close()
	l.out.file = nil
	return err
}

// Write adds an entry, and sets its time. It returns when the entry is in the file, unless the file does not respond.
func (l *Log) Write(e Entry) {
	if l == nil {
		return
	}
	for _, text := range []*string{&e.Principal, &e.Client, &e.Resource, &e.Detail, &e.Error} {
		*text = clip(*text)
	}
	written, full := l.submit(e)
	switch {
	case written == nil:
	case full:
		<-written
	case !l.stalled.Load():
		select {
		case <-written:
		case <-time.After(patience):
			l.stalled.Store(true)
		}
	}
}

// submit queues an entry. written is nil if the entry is omitted, and full reports whether the queue was at its limit.
func (l *Log) submit(e Entry) (written <-chan struct{}, full bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	e.Time = now.UTC()
	full = len(l.mu.queue) >= maxQueued
	if e.Event != Change && (full || !l.admit(now)) {
		l.mu.omitted++
		return nil, full
	}
	if l.mu.omitted > 0 {
		l.enqueue(Entry{Time: e.Time, Event: Omitted, Omitted: l.mu.omitted})
		l.mu.omitted = 0
	}
	return l.enqueue(e), full
}

// enqueue starts the writer if necessary. The caller holds mu.
func (l *Log) enqueue(e Entry) (written <-chan struct{}) {
	q := queued{e, make(chan struct{})}
	l.mu.queue = append(l.mu.queue, q)
	if len(l.mu.queue) == 1 {
		l.writer.Go(func() { l.drain(q) })
	}
	return q.written
}

// drain writes the queue's entries, beginning with the first one, until the queue is empty.
func (l *Log) drain(first queued) {
	for more := true; more; {
		l.line(first.entry)
		l.stalled.Store(false)
		close(first.written)
		l.mu.Lock()
		l.mu.queue = l.mu.queue[1:]
		more = len(l.mu.queue) > 0
		if more {
			first = l.mu.queue[0]
		}
		l.mu.Unlock()
	}
}

// admit reports whether there is room for one more entry. The caller holds mu.
func (l *Log) admit(now time.Time) bool {
	l.mu.room = min(burst, l.mu.room+now.Sub(l.mu.refill).Seconds()*perSecond)
	l.mu.refill = now
	if l.mu.room < 1 {
		return false
	}
	l.mu.room--
	return true
}

// line writes an entry. A write error is logged once, and again only after a write has succeeded.
func (l *Log) line(e Entry) {
	l.out.Lock()
	defer l.out.Unlock()
	b, err := json.Marshal(e)
	if err == nil {
		err = l.put(append(b, '\n'))
	}
	if err != nil && !l.out.failing {
		l.errors.Error("the audit log cannot be written, and what happens is missing there", "file", l.path, "error", err)
	}
	l.out.failing = err != nil
}

func (l *Log) put(b []byte) error {
	if l.out.file != nil && !l.out.endless && l.out.size > 0 && l.out.size+int64(len(b)) > l.maxBytes {
		err := l.out.file.Close()
		l.out.file = nil
		if err := errors.Join(err, os.Rename(l.path, l.path+".1")); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if l.out.file == nil {
		if err := l.open(); err != nil {
			return err
		}
	}
	n, err := l.out.file.Write(b)
	l.out.size += int64(n)
	return err
}

// clip shortens a text, at the end of a character.
func clip(s string) string {
	if len(s) <= maxText {
		return s
	}
	end := maxText
	for end > maxText-utf8.UTFMax && !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end] + "…"
}
