// Package longtest says how much a test does, and with which seed.
//
// FANFOLD_TIER chooses one of three tiers. quick is the default, for `go test ./...`. ci is what each
// change must pass, and long takes hours. Each tier does all that the one before it does.
//
// A skipped test is still compiled and linked. So the tests that link most of the server, or simulate
// clusters, also have the build tag ci.
//
// Each test has the same seed every time, unless FANFOLD_SEED sets another one.
package longtest

import (
	_ "embed"
	"flag"
	"hash/fnv"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"

	"pgregory.net/rapid"
)

// seedVariable sets the seed of all tests that run.
const seedVariable = "FANFOLD_SEED"

// usualSeed makes the tests' seeds if that variable is not set. It is fixed, so that a check of
// a change does not fail because a new seed has found an old fault.
//
//go:embed seed.txt
var usualSeed string

// Seed returns the test's seed: the number in FANFOLD_SEED, or one that follows from the test's name.
// A failed test prints it.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed := seedOf(t, t.Name())
	t.Logf("to repeat it: %s=%s %s=%d", tierVariable, Size(t, "quick", "ci", "long"), seedVariable, seed)
	return seed
}

// Check is rapid.Check with a seed like that of Seed. By itself, rapid draws a new seed each time.
// -rapid.seed still sets another one.
func Check(t *testing.T, property func(*rapid.T)) {
	t.Helper()
	seedRapid.Do(func() {
		if seed := flag.Lookup("rapid.seed").Value; seed.String() == "0" {
			_ = seed.Set(strconv.FormatUint(seedOf(t, "rapid"), 10)) // it is a number
		}
	})
	rapid.Check(t, property)
}

var seedRapid sync.Once

func seedOf(t testing.TB, name string) uint64 {
	t.Helper()
	if text := os.Getenv(seedVariable); text != "" {
		seed, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("%s: %v", seedVariable, err)
		}
		return seed
	}
	hash := fnv.New32a() // 32 bits are easier to copy, and leave room for counting on
	_, _ = hash.Write([]byte(name + strings.TrimSpace(usualSeed)))
	return uint64(hash.Sum32())
}
