package audit

import (
	"bufio"
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// A log that goes to another program, as /dev/stdout of a container does, has no size.
func TestPipeIsNotLimited(t *testing.T) {
	path := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	reader, err := os.OpenFile(path, os.O_RDWR, 0) // with both ends, it waits for nobody
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	const limit, count = 1000, 50
	l, err := Open(path, limit, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	for range count {
		l.Write(Entry{Event: Change, Resource: "topic orders"})
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(reader)
	for i := range count {
		if !lines.Scan() {
			t.Fatalf("%d lines arrived: %v", i, lines.Err())
		}
	}
	if info, err := os.Lstat(path); err != nil || info.Mode()&os.ModeNamedPipe == 0 {
		t.Errorf("the pipe is gone: %v, %v", info, err)
	}
}

// A pipe that nobody reads stands in for a disk that hangs.
func TestFileThatHangsStopsNoLogin(t *testing.T) {
	path := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	reader, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	l, err := Open(path, 1<<20, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	const logins = 3 * maxQueued
	text := strings.Repeat("x", maxText)
	for range logins { // far more than a pipe holds
		l.Write(Entry{Event: Login, Principal: text, Client: text, Resource: text, Detail: text})
	}
	if !l.stalled.Load() {
		t.Error("the pipe has taken all entries")
	}

	var changing sync.WaitGroup
	defer changing.Wait()
	changing.Go(func() { l.Write(Entry{Event: Change}) })
	accounted := 0
	for lines := json.NewDecoder(reader); ; {
		var e Entry
		if err := lines.Decode(&e); err != nil {
			t.Fatal(err)
		}
		if e.Event == Change {
			break
		}
		accounted += max(1, e.Omitted)
	}
	if accounted != logins {
		t.Errorf("%d of %d logins are written or counted as omitted", accounted, logins)
	}
}
