//go:build unix

package worker

import (
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/client"
)

func TestSnoozeAndStopDecideTheOutcome(t *testing.T) {
	unclear := jobReport{unclear: true, err: errors.New("no time")}
	for _, c := range []struct {
		exit  action
		wrote jobReport
		cause error
		want  action
	}{
		{jobDone, jobReport{snooze: time.Hour}, nil, jobSnoozed},
		{jobRejected, jobReport{snooze: time.Hour}, nil, jobSnoozed},
		{jobDone, unclear, nil, jobNacked},
		{jobRejected, unclear, nil, jobNacked},
		{jobRejected, jobReport{}, client.ErrRanTooLong, jobNacked},
		{jobRejected, jobReport{}, client.ErrCancelled, jobCancelled},
	} {
		v := outcome{action: c.exit}
		v.add(c.wrote)
		v.snooze(c.wrote)
		v.stop(c.cause)
		if v.action != c.want {
			t.Errorf("%+v: the job is %s", c, v.action)
		}
	}
}

// TestJobFiles reads what commands write, with the tools of each system.
func TestJobFiles(t *testing.T) {
	t.Parallel()
	stack := strings.Repeat("  at line 7\n", 2000)
	for _, c := range []struct {
		name, delay, reason string
		want                jobReport
		wrong               string
	}{
		{name: "nothing"},
		{name: "empty", delay: "\n", reason: " \r\n"},
		{name: "sh", delay: "30s\n", reason: "no such user\n", want: jobReport{delay: 30 * time.Second, reason: "no such user"}},
		{name: "cmd.exe", delay: "30s \r\n", reason: "\"no such user\" \r\n", want: jobReport{delay: 30 * time.Second, reason: `"no such user"`}},
		{name: "PowerShell 5", delay: "\xff\xfe2\x00h\x00\r\x00\n\x00", reason: "\xff\xfe\xfc\x00b\x00e\x00r\x00", want: jobReport{delay: 2 * time.Hour, reason: "über"}},
		{name: "UTF-16, big-endian", reason: "\xfe\xff\x00n\x00o", want: jobReport{reason: "no"}},
		{name: "UTF-8 with a mark", delay: "\ufeff1d", reason: "\ufeffno", want: jobReport{delay: 24 * time.Hour, reason: "no"}},
		{name: "at once", delay: "0s", want: jobReport{delay: time.Millisecond}},
		{name: "many messages", reason: stack + "KeyError: 'to'\n", want: jobReport{reason: (stack + "KeyError: 'to'")[len(stack)+14-1000:]}},
		{name: "no unit", delay: "30", wrong: "JOB_DELAY_FILE does not count: \"30\" is not a duration; write for example"},
		{name: "negative", delay: "-5s", reason: "no", want: jobReport{reason: "no"}, wrong: "negative"},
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
		if report := files.take(); report.delay < 0 || report.delay > 365*24*time.Hour || len(report.reason) > 1000 || report.reason != strings.ToValidUTF8(report.reason, "") {
			t.Errorf("%+v", report)
		}
	})
}

// `echo $WAIT > "$JOB_SNOOZE_FILE"` writes that if the variable is not set.
func TestEmptySnoozeFileDoesNotFinishTheJob(t *testing.T) {
	files, err := newJobFiles()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(files.path(snoozeFile), []byte("\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	v := outcome{action: jobDone}
	if v.snooze(files.take()); v.action != jobNacked || !strings.Contains(v.why, "no time") {
		t.Errorf("%+v", v)
	}
}
