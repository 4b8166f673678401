package partition

import (
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// A producer has several batches on their way at once. While leadership moves, the old
// leader may refuse its very first one, and the next one may reach the new leader before the
// first comes again. If the new leader took it, the first would be out of order for ever. No
// leader knows what another one has refused.
//
// So a batch of an unknown producer that does not begin at sequence 0 is refused once. Clients
// send in order what was refused: if the same batch comes again, nothing before it is on its
// way any more. Then its producer is not new. Its state has expired, and it may go on.

const (
	// mostBeginnings is how many producers with refused batches are remembered. More are
	// taken at their first batch.
	mostBeginnings = 1000

	// beginningKept is how long they are remembered: as long as clients try to deliver a
	// batch, by the Java client's default.
	beginningKept = 2 * time.Minute
)

// beginningKey is a producer that is not known.
type beginningKey struct {
	id    int64
	epoch int16
}

// beginning has the batches of such a producer that were refused.
type beginning struct {
	sequences []int32 // the first of each batch
	refused   int64   // the last one, milliseconds
}

// checkBeginning refuses a batch of an unknown producer that may have others before it.
func (t *producerTable) checkBeginning(h *record.Header, now int64) error {
	if h.BaseSequence == 0 || isTokenProducer(h.ProducerID) || t.byID[h.ProducerID] != nil {
		return nil
	}
	key := beginningKey{h.ProducerID, h.ProducerEpoch}
	b, known := t.beginnings[key]
	if !known && len(t.beginnings) >= mostBeginnings {
		if t.expireBeginnings(now); len(t.beginnings) >= mostBeginnings {
			return nil
		}
	}
	// A client has no more than batchWindow batches on their way. One that goes on without
	// sending anything again is not waited for.
	if slices.Contains(b.sequences, h.BaseSequence) || len(b.sequences) == batchWindow {
		return nil
	}
	t.beginnings[key] = beginning{append(b.sequences, h.BaseSequence), now}
	return protocol.Errorf(kerr.NotLeaderForPartition,
		"producer %d is not known here and begins at sequence %d: what is before that may be on its way; the batch is taken when it is sent again",
		h.ProducerID, h.BaseSequence)
}

func (t *producerTable) expireBeginnings(now int64) {
	maps.DeleteFunc(t.beginnings, func(_ beginningKey, b beginning) bool {
		return now-b.refused > beginningKept.Milliseconds()
	})
}
