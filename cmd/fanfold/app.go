package main

import (
	"io"
	"os"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/files/profile"
)

// app is what the verbs share: the standard streams and the client flags.
type app struct {
	stdin          io.Reader
	stdout, stderr io.Writer
	stream         io.Writer // standard output for what may go on without end

	inTerminal, outTerminal, errTerminal bool
	outStyle, errStyle                   style
	width                                int // of the terminal that standard output is; 0: it is none

	brokers       []string
	brokersGiven  bool   // by a flag or the environment
	brokersSet    string // by the environment
	timeout       time.Duration
	clientFlags   *pflag.FlagSet // those of the client verbs; nil: there is no command line
	subjectUser   string         // a verb's own --user, which says whom it is about
	securityFlags securityFlags
	profile       profile.Profile // that is used
	security      *admin.Security // what the flags say; nil: nobody has asked yet

	unexplained error // of --help for a verb that does not exist
}

func newApp(stdin io.Reader, stdout, stderr io.Writer) *app {
	a := &app{
		stdin: stdin, stdout: closableOutput{stdout}, stderr: stderr, stream: streamOutput{stdout},
		inTerminal: isTerminal(stdin), outTerminal: isTerminal(stdout), errTerminal: isTerminal(stderr),
		brokersSet: os.Getenv("FANFOLD_BROKERS"),
	}
	colour := os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb"
	a.outStyle = style(colour && a.outTerminal)
	a.errStyle = style(colour && a.errTerminal)
	if f, ok := stdout.(*os.File); ok && a.outTerminal {
		a.width, _, _ = term.GetSize(int(f.Fd())) // 0 where it does not tell
	}
	return a
}

// isTerminal tells whether a stream is a file that is a terminal.
func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// style colours text, or not.
type style bool

func (s style) sgr(code, text string) string {
	if !s || text == "" {
		return text
	}
	return "\x1b[" + code + "m" + text + "\x1b[0m"
}

func (s style) heading(text string) string { return s.sgr("1", text) }
func (s style) alert(text string) string   { return s.sgr("1;31", text) }
