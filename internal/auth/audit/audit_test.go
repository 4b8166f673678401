package audit

import (
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func lines(t *testing.T, path string) (all []Entry) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(b)) {
		var e Entry
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		all = append(all, e)
	}
	return all
}

func open(t *testing.T, maxBytes int64) (*Log, string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "audit.log")
	l, err := Open(path, maxBytes, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l, path
}

// Whoever tries passwords all day cannot hide a change, nor fill the disk.
func TestFloodHidesNoChange(t *testing.T) {
	l, path := open(t, 1<<20)
	for range 5 * burst {
		l.Write(Entry{Event: LoginFailed, Principal: strings.Repeat("ä", 10_000)})
	}
	l.Write(Entry{Event: Change, Resource: "topic orders"})
	all := lines(t, path)
	last, omitted := all[len(all)-1], 0
	for _, e := range all {
		omitted += e.Omitted
	}
	if last.Resource != "topic orders" || last.Time.IsZero() || omitted+len(all) < 5*burst || omitted < 3*burst {
		t.Errorf("%d lines, %d left out, the last is %+v", len(all), omitted, last)
	}
}

// The file and the one before it have at most twice the limit, and the newest lines.
func TestFileIsLimited(t *testing.T) {
	const limit = 4096
	l, path := open(t, limit)
	for range 200 {
		l.Write(Entry{Event: Change, Resource: "topic \"a\"\nline"})
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	again, err := Open(path, limit, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	again.Write(Entry{Event: Change, Resource: "the last"})
	if err := again.Close(); err != nil {
		t.Fatal(err)
	}
	for _, file := range []string{path, path + ".1"} {
		info, err := os.Stat(file)
		if err != nil || info.Size() > limit || info.Size() == 0 {
			t.Errorf("%s: %v, %v", filepath.Base(file), info, err)
		}
	}
	if all := lines(t, path); all[len(all)-1].Resource != "the last" {
		t.Errorf("the last line is %+v", all[len(all)-1])
	}
}

func TestNoLog(t *testing.T) {
	var l *Log
	l.Write(Entry{Event: Login})
	if err := l.Close(); err != nil {
		t.Error(err)
	}
}
