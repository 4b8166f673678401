package worker

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/client"
)

// Exit statuses of a command that mean something.
const (
	exitTryLater   = 75  // EX_TEMPFAIL of sysexits.h
	exitNotAllowed = 126 // of a shell: the command cannot be run
	exitNotFound   = 127 // of a shell: there is no such command
)

const (
	// killAfter is how long a job that has to end may take to do so.
	killAfter = 10 * time.Second
	// Systems refuse to start a program with larger variables, or with more of them.
	variableBytes    = 16 << 10
	environmentBytes = 128 << 10
)

// runJob runs a command for a job. If ctx ends before the command does, everything that the
// command has started is ended. The error is an *exec.ExitError if the command has failed, and
// another one if it could not be started.
func runJob(ctx context.Context, g *guard, command string, job *client.Message, variables []string, stdout, stderr io.Writer) error {
	cmd, err := shellCommand(ctx, command)
	if err != nil {
		return err
	}
	input, closeInput, err := wholeInput(job.Value)
	if err != nil {
		return fmt.Errorf("prepare the command's input: %w", err)
	}
	defer closeInput()
	cmd.Stdin, cmd.Stdout, cmd.Stderr = input, stdout, stderr
	inherited := slices.DeleteFunc(os.Environ(), func(v string) bool { // of a job that this worker is itself
		return slices.ContainsFunc([]string{"JOB_KEY", "JOB_HEADER_", "JOB_LEFT_OUT", delayFile, snoozeFile, reasonFile, shutdownFile}, func(name string) bool { return strings.HasPrefix(v, name) })
	})
	cmd.Env = append(inherited, variables...)
	cmd.WaitDelay = killAfter
	if err := cmd.Start(); err != nil {
		return err
	}
	defer g.watch(cmd.Process.Pid)()
	err = cmd.Wait()
	if ctx.Err() != nil {
		killGroup(cmd.Process.Pid) // what the command has left behind
	}
	if errors.Is(err, exec.ErrWaitDelay) && ctx.Err() == nil {
		err = nil // it has ended well, and something that it has started still has its output
	}
	return err
}

// wholeInput returns an input that has all of a job's value before the command starts. Otherwise, if the worker died,
// the command would take an empty or partial input for the job. It prefers a pipe, which some commands test for.
func wholeInput(value []byte) (input *os.File, closeInput func(), err error) {
	if pipe := filledPipe(value); pipe != nil {
		return pipe, func() { _ = pipe.Close() }, nil // nothing is lost
	}
	input, closeInput, err = anonymousFile()
	if err != nil {
		return nil, nil, err
	}
	if _, err := input.WriteAt(value, 0); err != nil {
		closeInput()
		return nil, nil, err
	}
	return input, closeInput, nil
}

// jobVariables returns the variables that tell a command about its job. The value of a header is
// always a value. Its name keeps only letters, digits and underscores.
func jobVariables(job *client.Message, group string) []string {
	left, leftOut := environmentBytes, []string{}
	variables := []string{
		"JOB_NAME=" + job.Name(),
		"JOB_TOPIC=" + job.Topic, "JOB_PARTITION=" + strconv.Itoa(int(job.Partition)), "JOB_OFFSET=" + strconv.FormatInt(job.Offset, 10),
		"JOB_TIMESTAMP=" + strconv.FormatInt(job.Time.UnixMilli(), 10), "JOB_GROUP=" + group, "JOB_DELIVERY=" + strconv.Itoa(job.Deliveries()),
		"JOB_ATTEMPT=" + strconv.Itoa(job.Attempt()),
	}
	add := func(name string, value []byte) {
		text := string(value)
		if strings.IndexByte(text, 0) >= 0 { // which no variable can hold
			name, text = name+"_BASE64", base64.StdEncoding.EncodeToString(value)
		}
		size := len(name) + len(text) + 2
		if size > variableBytes || size > left {
			leftOut = append(leftOut, name)
			return
		}
		left -= size
		variables = append(variables, name+"="+text)
	}
	if job.Key != nil {
		add("JOB_KEY", job.Key)
	}
	for _, h := range job.Headers {
		add("JOB_HEADER_"+variableName(h.Key), h.Value)
	}
	if len(leftOut) > 0 {
		names := strings.Join(leftOut, ",")
		variables = append(variables, "JOB_LEFT_OUT="+names[:min(len(names), variableBytes)])
	}
	return variables
}

// variableName is a header's name as part of a variable's: "content-type" is CONTENT_TYPE.
func variableName(header string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z':
			return r - 'a' + 'A'
		case r >= 'A' && r <= 'Z', r >= '0' && r <= '9':
			return r
		}
		return '_'
	}, header)
}
