package replication

import (
	"slices"
	"testing"
	"time"
)

func TestAssignTurns(t *testing.T) {
	now := time.Now()
	// A kind is a number of equal moves, and how many of them must have a turn afterwards.
	type kind struct {
		count int
		move  queuedMove
		want  int
	}
	waiting := func(stage moveStage, node int32) queuedMove {
		return queuedMove{moveState: moveState{stage: stage, node: node}}
	}
	working := func(stage moveStage, node int32, idle time.Duration) queuedMove {
		return queuedMove{moveState: moveState{stage: stage, node: node}, hasTurn: true, progressed: now.Add(-idle)}
	}
	const all, few = movesAtOnce, balancingAtOnce
	for name, kinds := range map[string][]kind{
		"a thousand at once":              {{1000, waiting(balancing, 4), few}},
		"the targets share the turns":     {{100, waiting(balancing, 4), few / 2}, {100, waiting(balancing, 5), few / 2}},
		"restoring goes first":            {{100, waiting(balancing, 4), 0}, {100, waiting(restoring, 5), all}},
		"restoring waits for no copy":     {{all, working(balancing, 4, 0), all}, {100, waiting(restoring, 5), all}},
		"finishing waits for no copy":     {{all, working(restoring, 4, 0), all}, {3, waiting(finishing, 1), 3}},
		"balancing gets what is left":     {{1, waiting(finishing, 1), 1}, {2, waiting(restoring, 5), 2}, {100, waiting(balancing, 4), few - 3}},
		"a dead target takes no turn":     {{100, waiting(blocked, 1), 0}, {all, working(blocked, 1, 0), 0}, {few, waiting(balancing, 4), few}},
		"a stalled move goes last":        {{all, working(balancing, 4, turnLasts), 0}, {100, waiting(balancing, 4), few}},
		"stalled repairs hold nothing up": {{all, working(restoring, 4, turnLasts), 0}, {100, waiting(restoring, 4), all}, {100, waiting(balancing, 5), few}},
		"a new move passes stalled ones":  {{100, queuedMove{moveState: moveState{stage: finishing, node: 1}, stalled: true}, all - 1}, {1, waiting(finishing, 1), 1}},
		"a stalled move is not barred":    {{3, working(balancing, 4, turnLasts), 3}},
	} {
		var queue []*queuedMove
		for _, k := range kinds {
			for range k.count {
				queue = append(queue, new(k.move))
			}
		}
		finished := working(ended, 4, 0)
		if left := assignTurns(append(slices.Clone(queue), &finished), now); len(left) != len(queue) {
			t.Errorf("%s: %d of %d moves are left", name, len(left), len(queue))
		}
		for i, k := range kinds {
			turns := 0
			for _, m := range queue[:k.count] {
				if m.hasTurn {
					turns++
				}
			}
			queue = queue[k.count:]
			if turns != k.want {
				t.Errorf("%s: kind %d has %d turns, want %d", name, i, turns, k.want)
			}
		}
	}
}
