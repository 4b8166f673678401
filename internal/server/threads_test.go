//go:build ci

package server

import "testing"

func TestThreads(t *testing.T) {
	for name, c := range map[string]struct{ chosen, cores, want int }{
		"a small machine":           {2, 2, 3},
		"a large machine":           {16, 16, 16},
		"a container with a limit":  {2, 4, 2},
		"one has been added before": {3, 2, 3},
	} {
		if got := threadsFor(c.chosen, c.cores); got != c.want {
			t.Errorf("%s: %d threads, want %d", name, got, c.want)
		}
	}
}
