package route

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// naiveMatch is the definition of a pattern.
func naiveMatch(pattern, words []string) bool {
	switch {
	case len(pattern) == 0:
		return len(words) == 0
	case pattern[0] == "#":
		return naiveMatch(pattern[1:], words) || len(words) > 0 && naiveMatch(pattern, words[1:])
	}
	return len(words) > 0 && (pattern[0] == "*" || pattern[0] == words[0]) && naiveMatch(pattern[1:], words[1:])
}

func TestTopicPatternsAgainstTheirDefinition(t *testing.T) {
	random, words := rand.New(rand.NewPCG(1, 2)), []string{"a", "a-", "ab", "b", "!", "", "*", "#", "#a"}
	draw := func() (all []string) {
		for range random.IntN(5) {
			all = append(all, words[random.IntN(len(words))])
		}
		if slices.Equal(all, []string{""}) {
			return nil
		}
		return all
	}
	for range 200 {
		patterns := map[string][]string{}
		var bindings []defined
		for range 30 {
			pattern := draw()
			key := strings.Join(pattern, ".")
			patterns["q"+key] = pattern
			bindings = append(bindings, &Binding{VirtualHost: "/", Source: "amq.topic", Destination: "q" + key, Key: key})
		}
		v := viewOf(bindings...)
		for range 50 {
			key := draw()
			got := v.Route(v.Exchange("/", "amq.topic"), []string{strings.Join(key, ".")}, nil).Queues
			for queue, pattern := range patterns {
				if want := naiveMatch(pattern, key); want != slices.Contains(got, queue) {
					t.Fatalf("%q matches %q: %v", pattern, key, !want)
				}
			}
		}
	}
}

// Each step allocates its pattern, so allocations count the work without a clock.
func TestWorkGrowsOnlyWithThePattern(t *testing.T) {
	v := viewOf(&Binding{VirtualHost: "/", Source: "amq.topic", Destination: "q", Key: strings.Repeat("#.", 120) + "z"})
	keys := []string{strings.Repeat("a.b.c.d.", 31)}
	if n := testing.AllocsPerRun(1, func() { v.Route(v.Exchange("/", "amq.topic"), keys, nil) }); n > 40*120 {
		t.Errorf("%v allocations for one key", n)
	}
}
