package main

import (
	"strings"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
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
