package main

import (
	"bytes"
	"cmp"
	"io"
	"strings"

	"github.com/fanfold/fanfold/internal/admin/records"
	"github.com/fanfold/fanfold/internal/files/textfile"
)

// hasLengths reports whether the input says how many bytes its keys or values have.
func hasLengths(source *records.Source) bool {
	f := source.Format
	return f != nil && (f.Uses('K') || f.Uses('S') || f.Uses('R'))
}

// splitsAtNonText reports whether a delimiter has a byte that --text converts or refuses.
func (f *produceFlags) splitsAtNonText(source *records.Source) bool {
	return bytes.ContainsAny(source.Delimiter, "\r\x00") || bytes.ContainsAny(source.KeyDelimiter, "\r\x00") ||
		strings.Contains(f.layout, `\r`) || strings.Contains(f.layout, `\0`)
}

// chooseDecoding makes the source read text if --text asks for it. Otherwise the bytes stay as they
// are, because pipelines rely on that, and one warning says if they look like a text file of Windows.
func (a *app) chooseDecoding(f *produceFlags, source *records.Source, textGiven bool) error {
	switch {
	case f.text && hasLengths(source):
		return usagef("--text changes lengths, so it cannot be used with %%K, %%S or %%R in --format")
	case f.text && f.splitsAtNonText(source):
		return usagef(`--text turns each line end into \n and refuses zero bytes, so a delimiter cannot have \r or \0`)
	case f.text:
		source.Decode = func(_ string, r io.Reader) io.Reader { return textfile.NewReader(r) }
		return nil
	case textGiven, hasLengths(source), source.JSON, source.Tree != "":
		return nil // exact bytes are wanted, or JSON says what they are
	}
	lines, warned := string(source.Delimiter) == "\n" && !f.splitsAtNonText(source), false
	source.Decode = func(file string, r io.Reader) io.Reader {
		if warned {
			return r
		}
		return textfile.Watch(r, lines, func(sign string) {
			warned = true
			a.note("warning: " + cmp.Or(file, "the input") + " " + sign + ", and the records get these bytes unchanged; " +
				"--text converts them, and --text=false keeps them without this warning")
		})
	}
	return nil
}
