//go:build ci

package simtest

import (
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// TestResizedClusters has an operator grow, shrink and restart clusters under load. Whatever the status
// calls safe to lose is killed.
func TestResizedClusters(t *testing.T) {
	longtest.FromCI(t, "each of its simulations takes seconds")
	if longtest.Long() {
		simulateSeeds(t, 10*time.Minute, func(seed uint64, _ int) Simulation { return resizedOf(seed) })
		return
	}
	seed := longtest.Seed(t)
	for _, s := range []Simulation{
		{Seed: seed, Nodes: 1, Resized: &Resized{Racks: "abc", Sizes: []int{3, 1}}},
		{Seed: seed + 1, Nodes: 3, Resized: &Resized{Racks: "aaabbbccc", Sizes: []int{9}}},
	} {
		r := simulate(t, s)
		switch {
		case !r.OK():
			t.Errorf("%v\nhistory and trace are in %s", r, r.Dir)
		case r.Faults["kill of a node"]+r.Faults["kill of a rack"] < killsPerSize:
			t.Errorf("the status has allowed too few kills: %v", r)
		default:
			t.Log(r)
		}
	}
}

// resizedOf is the simulation of a seed.
func resizedOf(seed uint64) Simulation {
	rng := randOf(seed, "sizes")
	racks := []string{"abcabcabc", "aaabbbccc", "aaabcaabb", "aabcaaaaa", "abcdeabcd", "ababababc", "aa.a.bb..", "........."}
	z := &Resized{Racks: racks[rng.IntN(len(racks))]}
	for range 3 {
		z.Sizes = append(z.Sizes, 1+rng.IntN(len(z.Racks)))
	}
	return Simulation{Seed: seed, Nodes: 1 + 2*rng.IntN(2), Resized: z}
}
