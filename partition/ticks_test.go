package partition

import (
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/log"
)

func TestTickHasOneJobAndNeverExpires(t *testing.T) {
	cfg := defaultConfig()
	cfg.MaxProducers = 1
	d, id, tick := newDriver(t, cfg, log.Limits{}), TickProducer(7), start.UnixMilli()
	to := newSink(d.p)
	send := func(tag int, tick int64) {
		epoch, sequence := SplitTick(tick)
		d.p.ProduceIn(d.p.LeaderEpoch(), batchSpec{producer: id, epoch: epoch, sequence: sequence}.build(t), AcksAll, tag, to)
	}
	send(0, tick)
	send(1, tick) // while the first is on its way
	d.step()
	d.clock.advance(365 * 24 * time.Hour)
	for other := range int64(5) {
		d.produce(batchSpec{producer: other + 1}, AcksAll)
	}
	d.p.ExpireProducers()
	send(2, tick)
	send(3, tick-1)
	send(4, tick+1<<32)
	d.step()
	for tag, want := range []error{nil, kerr.DuplicateSequenceNumber, kerr.DuplicateSequenceNumber, kerr.DuplicateSequenceNumber, nil} {
		if got := to.get(tag).Err; !errors.Is(got, want) {
			t.Errorf("batch %d gets %v, want %v", tag, got, want)
		}
	}
	if last, offset := d.replay(cfg, d.p.Snapshot()).LastTick(id); last != tick+1<<32 || offset != 6 {
		t.Errorf("a snapshot has tick %d at offset %d", last, offset)
	}
	if n := len(d.p.Producers()); n != 2 {
		t.Errorf("%d producers are kept, want the schedule and one more", n)
	}
	if err := d.produce(batchSpec{producer: id, epoch: 30_000}, AcksAll).Err; !errors.Is(err, kerr.InvalidRecord) {
		t.Errorf("a client with the reserved id gets %v", err)
	}
}
