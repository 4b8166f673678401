package partition

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/raftextra"
	"github.com/fanfold/fanfold/log"
)

func TestAbandonedBatchIsAnsweredBeforeItsBytesAreReleased(t *testing.T) {
	gaveUp := errors.New("the leader has given up")
	for _, acks := range []int16{1, AcksAll} {
		d := newDriver(t, defaultConfig(), log.Limits{})
		s := newSink(d.p)
		d.p.Produce(batchSpec{}.build(t), acks, 0, s)
		request := d.queue[0].request

		request.(raftextra.Abandoner).Abandon(gaveUp)
		if o := s.get(0); o.answers != 1 || o.releases != 0 || o.NotStored || !errors.Is(o.Err, kerr.NotLeaderForPartition) {
			t.Fatalf("acks %d, while the write hangs: %+v", acks, o)
		}

		d.store(1)
		d.p.Dropped(request, gaveUp)
		d.p.Applied()
		if o := s.get(0); o.answers != 1 || o.releases != 1 || o.Err == nil {
			t.Errorf("acks %d, after the write: %+v", acks, o)
		}
	}
}

func TestAbandonedDeletionIsAnsweredOnce(t *testing.T) {
	d := newDriver(t, defaultConfig(), log.Limits{})
	var results []error
	d.p.AfterWrites(func(err error) { results = append(results, err) })
	request := d.queue[0].request
	request.(raftextra.Abandoner).Abandon(errors.New("the leader has given up"))
	d.p.Dropped(request, errors.New("the write has returned"))
	if len(results) != 1 || !errors.Is(results[0], kerr.NotLeaderForPartition) {
		t.Errorf("the caller got %v", results)
	}
}
