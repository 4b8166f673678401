package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/files/textfile"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Variables with the names of files. Into them a command may write more than its exit status
// says.
const (
	delayFile  = "JOB_DELAY_FILE"
	reasonFile = "JOB_REASON_FILE"
)

// jobFiles is the folder of these files. It lasts as long as the job: systems remove what is
// old from their folder for temporary files. The files do not exist before the command writes
// them.
type jobFiles struct{ dir string }

func newJobFiles() (jobFiles, error) {
	dir, err := os.MkdirTemp("", "fanfold-job-")
	if err != nil {
		return jobFiles{}, fmt.Errorf("%s and %s are not set: %w", delayFile, reasonFile, err)
	}
	return jobFiles{dir}, nil
}

func (f jobFiles) variables() []string {
	if f.dir == "" {
		return nil
	}
	return []string{delayFile + "=" + f.path(delayFile), reasonFile + "=" + f.path(reasonFile)}
}

func (f jobFiles) path(variable string) string {
	return filepath.Join(f.dir, strings.ToLower(strings.TrimSuffix(variable, "_FILE")))
}

// jobSays is what a command has written.
type jobSays struct {
	delay  time.Duration // 0: nothing
	reason string
	err    error // why some of it cannot be read
}

// take reads the files and removes them.
func (f jobFiles) take() (says jobSays) {
	if f.dir == "" {
		return says
	}
	defer os.RemoveAll(f.dir)
	text, err := readText(f.path(delayFile), queuewire.MaxReasonBytes)
	if err == nil && text != "" {
		says.delay, err = parseJobDelay(text)
	}
	if err != nil {
		says.err = fmt.Errorf("what it has written to %s does not count: %w", delayFile, err)
	}
	if says.reason, err = readText(f.path(reasonFile), queuewire.MaxReasonBytes); err != nil {
		says.err = errors.Join(says.err, fmt.Errorf("what it has written to %s does not count: %w", reasonFile, err))
	}
	return says
}

func parseJobDelay(text string) (time.Duration, error) {
	d, err := units.ParseDuration(text)
	switch {
	case err != nil:
		return 0, err
	case d < 0:
		return 0, fmt.Errorf("%q is negative", text)
	case d > queuewire.MaxDelay:
		return 0, fmt.Errorf("%q is longer than %s", text, units.FormatMillis(queuewire.MaxDelay.Milliseconds()))
	}
	return max(d, time.Millisecond), nil // with 0 the queue would choose
}

// readText returns the end of a file. There it says why a program has failed, if all its
// messages are in the file. Without a file the text is empty.
func readText(name string, most int) (string, error) {
	f, err := os.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return "", err
	}
	return textfile.ReadEnd(f, info.Size(), most)
}

// fate is what becomes of a job.
type fate string

const (
	jobDone     fate = "done"
	jobReleased fate = "released"
	jobRejected fate = "rejected"
)

// verdict is what becomes of a job whose command has ended, and why.
type verdict struct {
	fate   fate
	why    string
	delay  time.Duration // of a released job; 0: the queue's own
	reason string        // in the command's words; empty: it has written none
}

// heed adds what the command has written. If that has to do with a delay, the job is not
// rejected, even if it cannot be read.
func (v *verdict) heed(says jobSays) {
	if v.fate == jobDone {
		return
	}
	v.delay, v.reason = says.delay, says.reason
	if says.err != nil {
		v.why += "; " + says.err.Error()
	}
	if says.delay > 0 || says.err != nil {
		v.fate = jobReleased
	}
}

func (v *verdict) text() string {
	text := v.why
	if v.reason != "" {
		text += ": " + v.reason
	}
	text += "; " + string(v.fate)
	if v.delay > 0 {
		text += " for " + units.FormatMillis(v.delay.Milliseconds())
	}
	return text
}
