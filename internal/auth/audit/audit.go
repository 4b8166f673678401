// Package audit writes who did what to a file, one JSON object a line. It starts no goroutines.
//
// When the file reaches its size limit, it is renamed to FILE.1 and replaces the previous one.
// Anybody can cause logins and refusals, so their sustained rate is limited to 100 entries a
// second, and a line says how many were dropped. Changes are always written.
package audit

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"sync"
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

// Log is an open file. A nil Log takes entries and does nothing.
type Log struct {
	path     string
	maxBytes int64
	errors   *slog.Logger

	mu struct {
		sync.Mutex
		file    *os.File
		size    int64
		endless bool    // no regular file, such as /dev/stdout: it has no size, and stays in its place
		room    float64 // so many entries may come now
		refill  time.Time
		omitted int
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
	l.mu.file, l.mu.size, l.mu.endless = f, info.Size(), !info.Mode().IsRegular()
	return nil
}

// Close closes the file.
func (l *Log) Close() error {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.file == nil {
		return nil
	}
	err := l.mu.file.Close()
	l.mu.file = nil
	return err
}

// Write adds an entry, and sets its time.
func (l *Log) Write(e Entry) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now().UTC()
	if e.Event != Change && !l.admit(now) {
		l.mu.omitted++
		return
	}
	if l.mu.omitted > 0 {
		l.line(Entry{Time: now, Event: Omitted, Omitted: l.mu.omitted})
		l.mu.omitted = 0
	}
	e.Time = now
	l.line(e)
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
// The caller holds mu.
func (l *Log) line(e Entry) {
	for _, text := range []*string{&e.Principal, &e.Client, &e.Resource, &e.Detail, &e.Error} {
		*text = clip(*text)
	}
	b, err := json.Marshal(e)
	if err == nil {
		err = l.put(append(b, '\n'))
	}
	if err != nil && !l.mu.failing {
		l.errors.Error("the audit log cannot be written, and what happens is missing there", "file", l.path, "error", err)
	}
	l.mu.failing = err != nil
}

func (l *Log) put(b []byte) error {
	if l.mu.file != nil && !l.mu.endless && l.mu.size > 0 && l.mu.size+int64(len(b)) > l.maxBytes {
		err := l.mu.file.Close()
		l.mu.file = nil
		if err := errors.Join(err, os.Rename(l.path, l.path+".1")); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if l.mu.file == nil {
		if err := l.open(); err != nil {
			return err
		}
	}
	n, err := l.mu.file.Write(b)
	l.mu.size += int64(n)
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
