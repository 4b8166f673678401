package httpapi

import (
	"strings"
	"sync"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// fieldOf returns the field of a queue's PUT that gives a setting. It is empty if the setting has no field,
// or if this request has given it under configs.
func (r *request) fieldOf(s setting.Setting) string {
	if _, given := r.spec.Configs[s.Config]; given {
		return ""
	}
	switch {
	case s.Config == setting.DeadLetters && r.spec.DeadLetterQueue != "":
		return "dead_letter_queue"
	case s.Config == setting.DeadLetters:
		return "dead_letter_topic"
	}
	return s.Field
}

// reword has a message of the queue's service name this API's fields instead of config keys and flags.
func (r *request) reword(text string) string { return setting.Reword(text, r.fieldOf) }

// fromFlag replaces --from, which is no setting, in the notes about a new queue.
var fromFlag = strings.NewReplacer("add: --from end", `set "from" to "end"`, "--from", `"from"`)

// hintFor returns the remedy that follows the text of a refused PUT.
func hintFor(cause queuewire.Cause) string {
	switch cause {
	case queuewire.WasDeleted:
		return `, and its finished jobs would run again; set "from" to "end" or "beginning" to choose where it starts`
	case queuewire.BadBackoff:
		return "; change backoff or max_backoff"
	}
	return admin.PlainHint(cause)
}

// publishWarnings caches reworded warnings, because every message may have one. They are combinations of a few
// fixed sentences, so the cache stays small.
var publishWarnings sync.Map

func (r *request) rewordWarning(warning string) string {
	if warning == "" {
		return ""
	}
	reworded, known := publishWarnings.Load(warning)
	if !known {
		reworded = r.reword(warning)
		publishWarnings.Store(warning, reworded)
	}
	return reworded.(string)
}
