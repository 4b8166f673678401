package simtest

import (
	"math/rand/v2"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/protocol/record"
)

// takeTurns gives each queue priorities, fairness or both, by the seed.
func takeTurns(topics []*Topic, seed uint64) {
	rng := randOf(seed, "turns")
	for _, t := range topics {
		if t.Group == nil {
			continue
		}
		which := rng.IntN(3)
		if which != 0 {
			t.Group["fanfold.delivery.priorities"] = "true"
		}
		if which != 1 {
			t.Group["fanfold.delivery.fair"] = "true"
		}
	}
}

func (t *Topic) fair() bool { return t.Group["fanfold.delivery.fair"] == "true" }

// prioritize adds a priority to the headers of every other record, if the topic's group has priorities.
func (t *Topic) prioritize(headers []record.RecordHeader, rng *rand.Rand) []record.RecordHeader {
	if t.Group["fanfold.delivery.priorities"] != "true" || rng.IntN(2) == 0 {
		return headers
	}
	return append(headers, record.RecordHeader{Key: []byte(queuewire.HeaderPriority), Value: queuewire.FormatPriority(uint8(rng.IntN(4) * 85))})
}
