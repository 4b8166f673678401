package limiter

import (
	"hash/maphash"
	"time"
)

// FindsMore reports whether a record can be a duplicate that was none before.
func (d Dedup) FindsMore(before Dedup) bool {
	return d.Window > before.Window || d.Window > 0 && before.ByKey && !d.ByKey
}

// Trial decides on claims as a Machine without ids would, and stores nothing.
type Trial struct {
	window time.Duration
	ids    ids
}

// NewTrial returns one that knows no id.
func NewTrial(window time.Duration) *Trial {
	return &Trial{window: window, ids: ids{seed: maphash.MakeSeed()}}
}

// Len returns how many ids it has.
func (t *Trial) Len() int { return t.ids.len() }

// IsDuplicate claims an id. Each record is passed only once.
func (t *Trial) IsDuplicate(c Claim) bool {
	if t.ids.find(&c, t.window) != nil {
		return true
	}
	t.ids.add(&c, 0, t.Len() == 0)
	return false
}
