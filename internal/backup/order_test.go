package backup

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestWrongDatesRemoveNoGoodBackup(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Now()
	for _, c := range []struct {
		made    string // in this order: the day of the date, and n for new, r for an older release, or i for incomplete
		options PruneOptions
		kept    string
		warned  int
	}{
		{"-40n -3n 365n -1n 0n", PruneOptions{Within: 30 * day}, "-3n 365n -1n 0n", 1},
		{"-3n 365n -1n 0n", PruneOptions{Keep: 2}, "-1n 0n", 1},
		{"-3r 365r -1n 0n", PruneOptions{Keep: 2}, "-1n 0n", 1},
		{"-3r 365r -1r", PruneOptions{Keep: 1}, "-1r 365r", 1},
		{"-4r -3n -2r -1n 0r", PruneOptions{Keep: 3}, "-2r -1n 0r", 0},
		{"-3n -9000n 0n", PruneOptions{Within: 30 * day}, "-3n -9000n 0n", 1},
		{"-200n -110n -100n", PruneOptions{Within: 30 * day}, "-110n -100n", 0},
		{"-60n -50n -40i -1i 0i", PruneOptions{Within: 30 * day}, "-50n -1i 0i", 0},
		{"-5i -4n -3n -2i -1i 0i", PruneOptions{Keep: 2}, "-4n -3n -1i 0i", 0},
	} {
		var all []*Summary
		for id := range strings.FieldsSeq(c.made) {
			var days int
			var kind string
			if _, err := fmt.Sscanf(id, "%d%s", &days, &kind); err != nil {
				t.Fatal(err)
			}
			s := &Summary{ID: id, Time: now.AddDate(0, 0, days), Incomplete: kind == "i"}
			if kind != "r" {
				s.follow(all)
			}
			all = append(all, s)
			sortBackups(all)
		}
		checkDates(all, now)
		var kept []string
		warned := 0
		for _, s := range all {
			if c.options.keeps(all, now)[s] {
				kept = append(kept, s.ID)
			}
			if s.Warning != "" {
				warned++
			}
		}
		if strings.Join(kept, " ") != c.kept || warned != c.warned {
			t.Errorf("of %s, %v stay with %d warnings; want %s with %d", c.made, kept, warned, c.kept, c.warned)
		}
	}
}
