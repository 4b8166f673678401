package longtest

import (
	"testing"

	"github.com/fanfold/fanfold/internal/invariants"
)

func TestHowMuch(t *testing.T) {
	t.Setenv("FANFOLD_KILLS", "")
	want := map[bool]int{false: 6, true: 2}[invariants.Enabled]
	if n := Count(t, "FANFOLD_KILLS", 6); n != want {
		t.Errorf("%d without the variable, want %d", n, want)
	}
	if n := Times(t, "FANFOLD_KILLS", 6); n != want {
		t.Errorf("%d times without the variable, want %d", n, want)
	}
	if Full("FANFOLD_KILLS") {
		t.Error("full without the variable")
	}
	t.Setenv("FANFOLD_KILLS", "50")
	if !Full("FANFOLD_KILLS") {
		t.Error("not full with the variable")
	}
	if n := Count(t, "FANFOLD_KILLS", 6); n != 50 {
		t.Errorf("%d with the variable, want its 50", n)
	}
	if n := Times(t, "FANFOLD_KILLS", 6); n != 300 {
		t.Errorf("%d with the variable, want 50 times 6", n)
	}
}

func TestSeed(t *testing.T) {
	t.Setenv("FANFOLD_SEED", "")
	t.Setenv(runSeed, "")
	if a, b := Seed(t, "FANFOLD_SEED"), Seed(t, "FANFOLD_SEED"); a != b {
		t.Errorf("the seeds %d and %d without a variable, want the same each time", a, b)
	}
	t.Setenv(runSeed, "7")
	first := Seed(t, "FANFOLD_SEED")
	if again := Seed(t, "FANFOLD_SEED"); again != first {
		t.Errorf("%d, then %d, in the same run", first, again)
	}
	t.Run("another test", func(t *testing.T) {
		if other := Seed(t, "FANFOLD_SEED"); other == first {
			t.Errorf("it has the seed %d too", other)
		}
	})
	t.Setenv(runSeed, "8")
	if other := Seed(t, "FANFOLD_SEED"); other == first {
		t.Errorf("another run has the seed %d too", other)
	}
	t.Setenv("FANFOLD_SEED", "12345678901234567890")
	if seed := Seed(t, "FANFOLD_SEED"); seed != 12345678901234567890 {
		t.Errorf("%d is not the variable's", seed)
	}
}
