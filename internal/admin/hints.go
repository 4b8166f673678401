package admin

import "strings"

// hintedError is an error whose text ends with flags or verbs of the command line. Callers of a
// gateway have none of these, so they read another ending.
type hintedError struct {
	error
	commandLine, others string
}

func hinted(err error, commandLine, others string) error {
	return &hintedError{err, commandLine, others}
}

func (e *hintedError) Error() string { return e.error.Error() + e.commandLine }
func (e *hintedError) plain() string { return e.error.Error() + e.others }
func (e *hintedError) Unwrap() error { return e.error }

// PlainText returns the text of an error about a queue without the flags and verbs of the command line.
func PlainText(err error) string {
	text := err.Error()
	for errs := []error{err}; len(errs) > 0; errs = errs[1:] {
		switch e := errs[0].(type) { //nolint:errorlint // this loop visits the wrapped errors itself
		case interface{ plain() string }:
			text = strings.Replace(text, errs[0].Error(), e.plain(), 1)
		case interface{ Unwrap() error }:
			errs = append(errs, e.Unwrap())
		case interface{ Unwrap() []error }:
			errs = append(errs, e.Unwrap()...)
		}
	}
	return text
}
