package main

import (
	"strings"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// removalLines says what a change removes. It is empty for nothing.
func removalLines(r *queuewire.Removals, dryRun bool) string {
	verb := "removes "
	if dryRun {
		verb = "would remove "
	}
	switch {
	case r == nil:
		return ""
	case len(r.Parts()) == 1:
		return verb + r.String() + "\n"
	}
	return verb + r.Total() + ":\n  " + strings.Join(r.Parts(), "\n  ") + "\n"
}

// earlyLine says how many delayed jobs a change lets run early. It is empty for none.
func earlyLine(r *queuewire.Removals, dryRun bool) string {
	switch {
	case r == nil:
		return ""
	case dryRun:
		return r.String() + " would run early, because delays would be off\n"
	}
	return r.String() + " will run early, because delays are off\n"
}
