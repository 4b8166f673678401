package client

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"runtime"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

var errPanic = errors.New("the handler has panicked")

// panicked is the error of a handler that has panicked. Its text is short enough for the reason of a dead letter.
type panicked struct {
	place   string
	details queuewire.JobError
}

func (p *panicked) Error() string {
	return fmt.Sprintf("%v at %s: %.600s", errPanic, p.place, p.details.Message)
}

func (p *panicked) Unwrap() error { return errPanic }

// panicError describes a panic. The deferred function that has recovered the value calls it. A nil value stands for
// runtime.Goexit.
func panicError(value any) *panicked {
	if value == nil {
		value = "it called runtime.Goexit"
	}
	frames := panicFrames()
	var stack strings.Builder
	for _, f := range frames {
		fmt.Fprintf(&stack, "%s\n\t%s:%d\n", f.Function, f.File, f.Line)
	}
	details := queuewire.JobError{Type: "panic", Message: textOf(value), Stack: trimStack(stack.String())}
	if _, isError := value.(error); isError {
		details.Type = fmt.Sprintf("panic(%T)", value)
	}
	return &panicked{place: panicPlace(frames), details: details}
}

// textOf formats a value. Package fmt recovers if a method of the value panics, but not if it cannot format that panic's
// value either.
func textOf(value any) (text string) {
	defer func() {
		if recover() != nil {
			text = fmt.Sprintf("a %T that cannot be formatted", value)
		}
	}()
	return fmt.Sprint(value)
}

// panicFrames returns the frames below the runtime's frames of a panic, the innermost first.
func panicFrames() (below []runtime.Frame) {
	callers := make([]uintptr, 32)
	frames := runtime.CallersFrames(callers[:runtime.Callers(1, callers)])
	inPanic := false
	for more := true; more; {
		var f runtime.Frame
		f, more = frames.Next()
		ofRuntime := strings.HasPrefix(f.Function, "runtime.") || strings.HasPrefix(f.Function, "internal/runtime/")
		inPanic = inPanic || ofRuntime
		if inPanic && !ofRuntime {
			below = append(below, f)
		}
	}
	return below
}

// panicPlace returns the innermost function of a panic. If that is in the standard library, it adds the handler's
// function that has called it.
func panicPlace(frames []runtime.Frame) string {
	inner := ""
	for _, f := range frames {
		place := fmt.Sprintf("%s:%d in %s", path.Base(f.File), f.Line, path.Base(f.Function))
		switch {
		case mayBeStandard(f.Function):
			inner = cmp.Or(inner, place)
		case inner == "":
			return place
		default:
			return inner + ", called from " + place
		}
	}
	return cmp.Or(inner, "an unknown place")
}

// mayBeStandard reports whether the import path of a function has no host name.
func mayBeStandard(function string) bool {
	first, _, nested := strings.Cut(function, "/")
	if nested {
		return !strings.Contains(first, ".")
	}
	return !strings.HasPrefix(function, "main.")
}
