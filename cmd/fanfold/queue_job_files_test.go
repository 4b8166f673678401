//go:build unix

package main

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
)

// TestJobFiles reads what commands write, with the tools of each system.
func TestJobFiles(t *testing.T) {
	t.Parallel()
	stack := strings.Repeat("  at line 7\n", 2000)
	for _, c := range []struct {
		name, delay, reason string
		want                jobSays
		wrong               string
	}{
		{name: "nothing"},
		{name: "empty", delay: "\n", reason: " \r\n"},
		{name: "sh", delay: "30s\n", reason: "no such user\n", want: jobSays{delay: 30 * time.Second, reason: "no such user"}},
		{name: "cmd.exe", delay: "30s \r\n", reason: "\"no such user\" \r\n", want: jobSays{delay: 30 * time.Second, reason: `"no such user"`}},
		{name: "PowerShell 5", delay: "\xff\xfe2\x00h\x00\r\x00\n\x00", reason: "\xff\xfe\xfc\x00b\x00e\x00r\x00", want: jobSays{delay: 2 * time.Hour, reason: "über"}},
		{name: "UTF-16, big-endian", reason: "\xfe\xff\x00n\x00o", want: jobSays{reason: "no"}},
		{name: "UTF-8 with a mark", delay: "\ufeff1d", reason: "\ufeffno", want: jobSays{delay: 24 * time.Hour, reason: "no"}},
		{name: "at once", delay: "0s", want: jobSays{delay: time.Millisecond}},
		{name: "many messages", reason: stack + "KeyError: 'to'\n", want: jobSays{reason: (stack + "KeyError: 'to'")[len(stack)+14-1000:]}},
		{name: "no unit", delay: "30", wrong: "JOB_DELAY_FILE does not count: \"30\" is not a duration; write for example"},
		{name: "negative", delay: "-5s", reason: "no", want: jobSays{reason: "no"}, wrong: "negative"},
		{name: "too long", delay: "366d", wrong: "longer than 365d"},
		{name: "no text", delay: "\x00\xff\x80", wrong: "is not a duration"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f, err := newJobFiles()
			if err != nil {
				t.Fatal(err)
			}
			for variable, text := range map[string]string{delayFile: c.delay, reasonFile: c.reason} {
				if text == "" {
					continue
				}
				if err := os.WriteFile(f.path(variable), []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			got := f.take()
			if wrong := got.err != nil; wrong != (c.wrong != "") || wrong && !strings.Contains(got.err.Error(), c.wrong) {
				t.Errorf("error %v, want %q", got.err, c.wrong)
			}
			if c.want.reason = strings.TrimSpace(c.want.reason); got.delay != c.want.delay || got.reason != c.want.reason {
				t.Errorf("%v, %q; want %v, %q", got.delay, got.reason, c.want.delay, c.want.reason)
			}
			if _, err := os.Stat(f.dir); !os.IsNotExist(err) {
				t.Errorf("the folder is still there: %v", err)
			}
		})
	}
}

// FuzzJobFiles holds that no file that a command leaves does harm.
func FuzzJobFiles(f *testing.F) {
	f.Add([]byte("30s"), []byte("no such user"))
	f.Add([]byte("\xff\xfe2\x00h\x00"), []byte("\xfe\xff\x00n"))
	f.Fuzz(func(t *testing.T, delay, reason []byte) {
		files, err := newJobFiles()
		if err != nil {
			t.Fatal(err)
		}
		for variable, text := range map[string][]byte{delayFile: delay, reasonFile: reason} {
			if err := os.WriteFile(files.path(variable), text, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if says := files.take(); says.delay < 0 || says.delay > 365*24*time.Hour || len(says.reason) > 1000 || says.reason != strings.ToValidUTF8(says.reason, "") {
			t.Errorf("%+v", says)
		}
	})
}

// TestQueueWorkSays has commands say more about a job than their exit status does.
func TestQueueWorkSays(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	on := func(args ...string) []string { return append(args, "--brokers", s.address) }
	work := func(command string, args ...string) string {
		t.Helper()
		r := fanfold(t, "", on(append([]string{"queue", "work", "q", "--exec", command}, args...)...)...)
		if r.status != exitOK {
			t.Errorf("worker: status %d, stderr %q", r.status, r.stderr)
		}
		return r.stderr
	}
	succeed(t, "", on("queue", "create", "q")...)

	succeed(t, "call\n", on("produce", "q")...)
	began := time.Now()
	want(t, work(`test "$JOB_DELIVERY" = 2 || { echo 700ms > "$JOB_DELAY_FILE"; echo busy > "$JOB_REASON_FILE"; exit 1; }`, "-n", "2", "--on-failure", "reject"),
		"q:0:0: exit status 1: busy; released for 700ms after delivery 1", "1 done, 1 released")
	if took := time.Since(began); took < 700*time.Millisecond {
		t.Errorf("the job came again after %v", took)
	}

	succeed(t, "bad\n", on("produce", "q")...)
	want(t, work(`echo 'no such user' > "$JOB_REASON_FILE"; exit 3`, "-n", "1", "--on-failure", "reject"), "exit status 3: no such user; rejected after delivery 1")
	succeed(t, "bad\n", on("produce", "q")...)
	want(t, work(`exit 4`, "-n", "1", "--on-failure", "reject"), "exit status 4; rejected after delivery 1")
	var reasons []string
	for _, r := range decode[[]admin.QueuedRecord](t, succeed(t, "", on("queue", "peek", "q", "--state", "dead", "-o", "json")...)) {
		reasons = append(reasons, r.Reason)
	}
	// A letter that is just being written may be there twice.
	if got := strings.Join(slices.Compact(reasons), ", "); got != "no such user, exit status 4" {
		t.Errorf("the dead letters say: %s", got)
	}

	// What cannot be read loses no job.
	succeed(t, "unclear\n", on("produce", "q")...)
	want(t, work(`echo soon > "$JOB_DELAY_FILE"; exit 3`, "-n", "1", "--on-failure", "reject"), `"soon" is not a duration`, "released after delivery 1")
	want(t, work(`echo 1h > "$JOB_DELAY_FILE"`, "-n", "1"), "the job is done, and the delay in JOB_DELAY_FILE does not count; end with 75", "1 done")
}
