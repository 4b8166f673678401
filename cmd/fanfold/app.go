package main

import (
	"io"
	"os"
	"sync"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/term"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/files/profile"
	"github.com/fanfold/fanfold/internal/text/printable"
)

// app is what the verbs share: the standard streams and the client flags.
type app struct {
	stdin          io.Reader
	stdout, stderr io.Writer // they escape what a terminal would take for a command
	stream         io.Writer // the same as stdout, for what may go on without end
	data           io.Writer // standard output for records and files: unchanged, unless it is a terminal
	rawOut, rawErr io.Writer // for the output of other programs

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

	acceptsOldBrokers bool      // the command is one of upgradeCommands
	oldBrokerWarning  sync.Once // a command may connect several times

	unexplained error // of --help for a verb that does not exist
}

func newApp(stdin io.Reader, stdout, stderr io.Writer) *app {
	escaped := printable.NewWriter(stdout)
	a := &app{
		stdin: stdin, stdout: closableOutput{escaped}, stderr: printable.NewWriter(stderr), stream: streamOutput{escaped},
		data: streamOutput{stdout}, rawOut: stdout, rawErr: stderr,
		inTerminal: isTerminal(stdin), outTerminal: isTerminal(stdout), errTerminal: isTerminal(stderr),
		brokersSet: os.Getenv("FANFOLD_BROKERS"),
	}
	colour := os.Getenv("NO_COLOR") == "" && os.Getenv("TERM") != "dumb"
	a.outStyle = style(colour && a.outTerminal)
	a.errStyle = style(colour && a.errTerminal)
	if f, ok := stdout.(*os.File); ok && a.outTerminal {
		a.data = a.stream
		a.width, _, _ = term.GetSize(int(f.Fd())) // 0 where it does not tell
	}
	return a
}

// isTerminal tells whether a stream is a file that is a terminal.
func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// Commands for a terminal.
var (
	eraseLine   = printable.Command("\r\x1b[K")
	eraseScreen = printable.Command("\x1b[H\x1b[2J")
)

// style colours text, or not.
type style bool

func (s style) sgr(code, text string) string {
	if !s || text == "" {
		return text
	}
	return printable.Command("\x1b["+code+"m") + text + printable.Command("\x1b[0m")
}

func (s style) heading(text string) string { return s.sgr("1", printable.Line(text)) }
func (s style) alert(text string) string   { return s.sgr("1;31", text) }
