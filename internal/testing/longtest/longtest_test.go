package longtest

import (
	"testing"

	"github.com/fanfold/fanfold/internal/invariants"
)

func TestHowMuch(t *testing.T) {
	for tier, want := range map[string]struct{ size, underRace, ran int }{
		"": {6, 2, 0}, "quick": {6, 2, 0}, "ci": {20, 4, 1}, "long": {50, 50, 2},
	} {
		t.Setenv(tierVariable, tier)
		if n := Size(t, 6, 20, 50); n != want.size {
			t.Errorf("tier %q: the size is %d, want %d", tier, n, want.size)
		}
		count := want.size
		if invariants.Enabled {
			count = want.underRace
		}
		if n := Count(t, 6, 20, 50); n != count {
			t.Errorf("tier %q: the count is %d, want %d", tier, n, count)
		}
		s := &skipCounter{TB: t}
		FromCI(s, "it is slow")
		OnlyLong(s, "it is slower")
		if ran := 2 - s.skips; ran != want.ran || Long() != (tier == "long") {
			t.Errorf("tier %q: %d of two slow tests run, want %d; Long is %t", tier, ran, want.ran, Long())
		}
	}
}

type skipCounter struct {
	testing.TB
	skips int
}

func (s *skipCounter) Skipf(string, ...any) { s.skips++ }

func TestSeed(t *testing.T) {
	t.Setenv(seedVariable, "")
	first := Seed(t)
	if again := Seed(t); again != first {
		t.Errorf("the seeds %d and %d without the variable, want the same each time", first, again)
	}
	t.Run("another test", func(t *testing.T) {
		if other := Seed(t); other == first {
			t.Errorf("it has the seed %d too", other)
		}
	})
	t.Setenv(seedVariable, "12345678901234567890")
	if seed := Seed(t); seed != 12345678901234567890 {
		t.Errorf("%d is not the variable's", seed)
	}
}
