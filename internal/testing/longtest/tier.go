package longtest

import (
	"os"
	"testing"

	"github.com/fanfold/fanfold/internal/invariants"
)

// tierVariable chooses how much the tests do: quick (the default), ci or long.
const tierVariable = "FANFOLD_TIER"

// Size returns how much a test does in the tier that runs.
func Size[T any](t testing.TB, quick, ci, long T) T {
	t.Helper()
	switch tier := os.Getenv(tierVariable); tier {
	case "", "quick":
		return quick
	case "ci":
		return ci
	case "long":
		return long
	default:
		t.Fatalf("%s=%s: the tiers are quick, ci and long", tierVariable, tier)
		return quick
	}
}

// Count is Size for a number of rounds. Below the long tier, it returns a fifth under the race detector,
// which is slow and looks for something else.
func Count(t testing.TB, quick, ci, long int) int {
	t.Helper()
	if invariants.Enabled {
		quick, ci = (quick+4)/5, (ci+4)/5
	}
	return Size(t, quick, ci, long)
}

// Long reports whether the long tier runs.
func Long() bool { return os.Getenv(tierVariable) == "long" }

// FromCI skips a test in the quick tier. why says what makes it slow.
func FromCI(t testing.TB, why string) {
	t.Helper()
	if Size(t, true, false, false) {
		t.Skipf("%s; it runs with %s=ci", why, tierVariable)
	}
}

// OnlyLong skips a test unless the long tier runs. why says what makes it slow.
func OnlyLong(t testing.TB, why string) {
	t.Helper()
	if Size(t, true, true, false) {
		t.Skipf("%s; it runs with %s=long", why, tierVariable)
	}
}
