package audit

import (
	"bufio"
	"log/slog"
	"os"
	"path/filepath"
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
