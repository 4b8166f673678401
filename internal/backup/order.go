package backup

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// A backup's date is that of one node's clock, which may be wrong. So backups are ordered by their sequence. Those of
// older releases have none, and go by date.

const (
	// clockSlack is how far clocks may differ without a warning.
	clockSlack = 5 * time.Minute
	// maxFollows keeps a summary small.
	maxFollows = 1000
)

// sortBackups puts the oldest first.
func sortBackups(all []*Summary) {
	place := make(map[*Summary]int64, len(all))
	for _, s := range all {
		place[s] = 2 * s.Sequence
		for i := 0; i < len(all) && s.Sequence == 0; i++ {
			if other := all[i]; other.Sequence > 0 && other.Time.Before(s.Time) && !slices.Contains(other.follows, s.ID) {
				place[s] = max(place[s], 2*other.Sequence+1)
			}
		}
	}
	slices.SortFunc(all, func(a, b *Summary) int {
		return cmp.Or(cmp.Compare(place[a], place[b]), a.Time.Compare(b.Time), cmp.Compare(a.ID, b.ID))
	})
}

// follow makes a new backup the last of all.
func (s *Summary) follow(all []*Summary) {
	s.Sequence = 1
	for _, other := range slices.Backward(all) {
		s.Sequence = max(s.Sequence, other.Sequence+1)
		if other.Sequence == 0 && other.Time.After(s.Time) && len(s.follows) < maxFollows {
			s.follows = append(s.follows, other.ID)
		}
	}
}

func (s *Summary) isFromFuture(now time.Time) bool { return s.Time.Sub(now) > clockSlack }

// checkDates gives a Warning to the backups whose dates contradict the clock or their order.
func checkDates(all []*Summary, now time.Time) {
	var before *Summary
	for _, s := range all {
		switch {
		case s.isFromFuture(now):
			s.Warning = fmt.Sprintf("the date of backup %s is in the future: check the clocks of the nodes and of this machine", s.ID)
			continue
		case before != nil && before.Time.Sub(s.Time) > clockSlack:
			s.Warning = fmt.Sprintf("backup %s was made after %s, and has an earlier date: check the clocks of the nodes", s.ID, before.ID)
		}
		before = s
	}
}

// Warn tells the warnings of backups.
func (p *Progress) Warn(all ...*Summary) {
	for _, s := range all {
		if s.Warning != "" {
			p.note("%s", s.Warning)
		}
	}
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}
