package client

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// stackError prints a stack trace with %+v, as the errors of github.com/pkg/errors do.
type stackError struct{ stack string }

func (stackError) Error() string { return "no route" }

func (e stackError) Format(f fmt.State, _ rune) {
	fmt.Fprint(f, e.Error())
	if f.Flag('+') {
		fmt.Fprint(f, "\n", e.stack)
	}
}

// outputError names its stack trace, which need not have frames.
type outputError struct{}

func (outputError) Error() string      { return "exit status 1" }
func (outputError) ErrorStack() string { return "line 1\nline 2\n" }

func TestErrorsInTheHistory(t *testing.T) {
	t.Parallel()
	const frame = "main.send\n\tmain.go:7"
	missing := &fs.PathError{Op: "open", Path: "a", Err: fs.ErrNotExist}
	for _, test := range []struct {
		err  error
		want queuewire.JobError // zero: the reason says everything
	}{
		{errors.New("plain"), queuewire.JobError{}},
		{Reject(outputError{}), queuewire.JobError{Type: "client.outputError", Message: "exit status 1", Stack: "line 1\nline 2"}},
		{Reject(fmt.Errorf("load: %w", missing)), queuewire.JobError{Type: "*fs.PathError", Message: "load: open a: file does not exist"}},
		{
			fmt.Errorf("send: %w", stackError{frame + "\n" + ownFrames + "(*Client).handle\n\tsubscribe.go:1"}),
			queuewire.JobError{Type: "client.stackError", Message: "send: no route", Stack: frame},
		},
	} {
		var got queuewire.JobError
		if failure := verdictOf(test.err).failure; failure != nil {
			got = *failure
		}
		if got != test.want {
			t.Errorf("%v is reported as %#v", test.err, got)
		}
	}
	long := verdictOf(stackError{frame + strings.Repeat("\nmain.recurse\n\tmain.go:9", 500)}).failure.Stack
	if len(long) > queuewire.MaxStackBytes || !strings.HasPrefix(long, frame) {
		t.Errorf("a long stack trace is reported as %q", long)
	}
}

func TestHistoryHeaderIsHidden(t *testing.T) {
	t.Parallel()
	m := Message{in: &incoming{}, Headers: []Header{{Key: "a"}, {Key: queuewire.DeadHistory, Value: []byte("AA==")}, {Key: "b"}}}
	m.noteHeaders()
	if len(m.Headers) != 2 || m.Headers[0].Key != "a" || m.Headers[1].Key != "b" {
		t.Errorf("the headers are %v", m.Headers)
	}
}
