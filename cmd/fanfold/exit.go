package main

import (
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/fanfold/fanfold/internal/errno"
)

const (
	exitOK     = 0
	exitFailed = 1
	exitUsage  = 2
)

// errOutputClosed is the end of whoever reads a stream, as head does. It ends a
// verb quietly and is no failure.
var errOutputClosed = errors.New("standard output is closed")

// errSaidNo is the end of a verb whose output is the answer no.
var errSaidNo = errors.New("no")

// A usageError is a command that was written wrongly.
type usageError struct{ text string }

func (e *usageError) Error() string { return e.text }

// A statusError is a failure with an exit status of its own, which scripts can test.
type statusError struct {
	error
	status int
}

func usagef(format string, args ...any) error {
	return &usageError{text: fmt.Sprintf(format, args...)}
}

// exit reports err, if it needs to be, and returns the exit status.
func (a *app) exit(err error) int {
	var usage *usageError
	var special *statusError
	switch {
	case err == nil, errors.Is(err, errOutputClosed):
		return exitOK
	case errors.Is(err, errSaidNo):
		return exitFailed
	case errors.As(err, &special):
		a.complain(err)
		return special.status
	case errors.As(err, &usage):
		a.complain(err)
		return exitUsage
	default:
		a.complain(err)
		return exitFailed
	}
}

// complain writes one line on standard error.
func (a *app) complain(err error) {
	text := strings.ReplaceAll(strings.TrimSpace(err.Error()), "\n", "; ")
	fmt.Fprintf(a.stderr, "%s %s\n", a.errStyle.alert("fanfold:"), text)
}

// withUsage turns errors of args into usage errors that show the right form.
func withUsage(args cobra.PositionalArgs) cobra.PositionalArgs {
	return func(cmd *cobra.Command, given []string) error {
		if err := args(cmd, given); err != nil {
			return usagef("%s: %s; usage: %s", cmd.CommandPath(), argsProblem(err, given), cmd.UseLine())
		}
		return nil
	}
}

func argsProblem(err error, given []string) string {
	if len(given) == 0 {
		return "an argument is missing"
	}
	return err.Error()
}

// streamOutput is standard output for verbs that go on until their reader ends. errOutputClosed
// then ends them.
type streamOutput struct{ io.Writer }

func (w streamOutput) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	if err != nil && isClosedPipe(err) {
		err = errOutputClosed
	}
	return n, err
}

// closableOutput is standard output for all other verbs. If its reader has ended, that changes
// neither what the verb does nor its exit status.
type closableOutput struct{ io.Writer }

func (w closableOutput) Write(p []byte) (int, error) {
	n, err := streamOutput(w).Write(p)
	if err == errOutputClosed {
		return len(p), nil
	}
	return n, err
}

func isClosedPipe(err error) bool {
	if errno.Is(err, syscall.EPIPE) || errors.Is(err, io.ErrClosedPipe) {
		return true
	}
	// ERROR_BROKEN_PIPE and ERROR_NO_DATA.
	return runtime.GOOS == "windows" && (errors.Is(err, syscall.Errno(109)) || errors.Is(err, syscall.Errno(232)))
}
