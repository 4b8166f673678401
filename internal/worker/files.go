package worker

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/files/textfile"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Variables with the names of files. Into them a command may write more than its exit status
// report.
const (
	delayFile  = "JOB_DELAY_FILE"
	snoozeFile = "JOB_SNOOZE_FILE"
	reasonFile = "JOB_REASON_FILE"
	resultFile = "JOB_RESULT_FILE"
)

// shutdownFile is the variable with the name of a file that the worker creates when it begins to shut down.
const shutdownFile = "JOB_SHUTDOWN_FILE"

// jobFiles is the folder of these files. It lasts as long as the job: systems remove what is
// old from their folder for temporary files. The files do not exist before the command writes
// them.
type jobFiles struct{ dir string }

func newJobFiles() (jobFiles, error) {
	dir, err := os.MkdirTemp("", "fanfold-job-")
	if err != nil {
		return jobFiles{}, fmt.Errorf("%s, %s, %s and %s are not set: %w", delayFile, snoozeFile, reasonFile, resultFile, err)
	}
	return jobFiles{dir}, nil
}

func (f jobFiles) variables() []string {
	if f.dir == "" {
		return nil
	}
	return []string{
		delayFile + "=" + f.path(delayFile), snoozeFile + "=" + f.path(snoozeFile), reasonFile + "=" + f.path(reasonFile),
		shutdownFile + "=" + f.path(shutdownFile), resultFile + "=" + f.path(resultFile),
	}
}

// announceShutdown creates the shutdown file when shutdown ends. The caller calls done before take.
func (f jobFiles) announceShutdown(shutdown context.Context) (done func()) {
	if f.dir == "" {
		return func() {}
	}
	written := make(chan struct{})
	stop := context.AfterFunc(shutdown, func() {
		defer close(written)
		_ = os.WriteFile(f.path(shutdownFile), nil, 0o600) // without it the command simply runs to its end
	})
	return func() {
		if !stop() {
			<-written
		}
	}
}

func (f jobFiles) path(variable string) string {
	return filepath.Join(f.dir, strings.ToLower(strings.TrimSuffix(variable, "_FILE")))
}

// jobReport is what a command has written into its files.
type jobReport struct {
	delay   time.Duration // 0: nothing
	snooze  time.Duration // 0: nothing
	unclear bool          // it wants a snooze, but the time cannot be read
	reason  string
	result  any   // for client.Message.SetResult; nil: nothing
	err     error // why some of it cannot be read
}

// take reads the files and removes them.
func (f jobFiles) take() (report jobReport) {
	if f.dir == "" {
		return report
	}
	defer os.RemoveAll(f.dir)
	report.result = readResult(f.path(resultFile))
	report.delay, report.err = f.readDelay(delayFile)
	var err error
	report.snooze, err = f.readDelay(snoozeFile)
	if _, missing := os.Stat(f.path(snoozeFile)); missing == nil && err == nil && report.snooze == 0 {
		err = fmt.Errorf("it has written no time to %s", snoozeFile)
	}
	report.unclear = err != nil
	report.err = errors.Join(report.err, err)
	if report.reason, err = readText(f.path(reasonFile), queuewire.MaxReasonBytes); err != nil {
		report.err = errors.Join(report.err, fmt.Errorf("what it has written to %s does not count: %w", reasonFile, err))
	}
	return report
}

// readDelay returns 0 if the file of a variable is missing or empty.
func (f jobFiles) readDelay(variable string) (d time.Duration, _ error) {
	text, err := readText(f.path(variable), queuewire.MaxReasonBytes)
	if err == nil && text != "" {
		d, err = parseJobDelay(text)
	}
	if err != nil {
		return 0, fmt.Errorf("what it has written to %s does not count: %w", variable, err)
	}
	return d, nil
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
