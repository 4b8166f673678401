package partition

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/log"
)

// sends produces one batch of each sequence, and compares how it is answered.
func (d *driver) sends(producer int64, want error, sequences ...int32) {
	d.t.Helper()
	for _, n := range sequences {
		if err := d.produce(batchSpec{producer: producer, sequence: n}, AcksAll).Err; !errors.Is(err, want) {
			d.t.Errorf("producer %d, sequence %d: %v, want %v", producer, n, err, want)
		}
	}
}

// A new producer's first batch is refused, here or by another leader, and those behind it come
// first: they wait until it was sent again.
func TestProducerBeginsWhileLeadershipMoves(t *testing.T) {
	for name, refuse := range map[string]func(d *driver){
		"not led":     func(d *driver) { d.p.writing.Store(0) },
		"not taken":   func(d *driver) { d.refuse = errors.New("leadership moves") },
		"not in sync": func(d *driver) { d.p.SetInSync(1) },
		"elsewhere":   nil,
	} {
		t.Run(name, func(t *testing.T) {
			cfg := defaultConfig()
			cfg.MinInsyncReplicas = 2
			d := newDriver(t, cfg, log.Limits{})
			d.p.SetReplicas(3)
			d.p.SetInSync(3)
			if refuse != nil {
				refuse(d)
				if err := d.produce(batchSpec{producer: 4}, AcksAll).Err; err == nil {
					t.Error("the first batch is taken")
				}
				d.refuse = nil
				d.p.SetInSync(3)
			}
			d.lead(2)
			d.sends(4, kerr.NotLeaderForPartition, 1, 2, 3, 4, 5) // as many as a client sends at once
			d.sends(4, nil, 0, 1, 2, 3, 4, 5, 6)
		})
	}
}

// A producer whose state has expired sends several batches, all are refused, and it goes on
// with the first of them: that one is taken, though leadership has moved and come back.
func TestExpiredProducerGoesOn(t *testing.T) {
	d := newDriver(t, defaultConfig(), log.Limits{})
	d.sends(4, kerr.NotLeaderForPartition, 70, 71, 72)
	d.refuse = errors.New("leadership moves")
	d.sends(4, kerr.NotLeaderForPartition, 70)
	d.refuse = nil
	d.lead(2)
	d.sends(4, nil, 70, 71, 72, 73)
	d.sends(4, kerr.OutOfOrderSequenceNumber, 69)
}

// Nobody is refused for ever: neither a client that sends nothing again, nor one too many.
func TestUnknownProducersAreBounded(t *testing.T) {
	d := newDriver(t, defaultConfig(), log.Limits{})
	d.sends(4, kerr.NotLeaderForPartition, 1, 3, 5, 7, 9)
	d.sends(4, nil, 11)
	for id := range int64(mostBeginnings) {
		d.sends(100+id, kerr.NotLeaderForPartition, 1)
	}
	d.sends(5, nil, 1)
	d.clock.advance(2 * beginningKept)
	d.sends(6, kerr.NotLeaderForPartition, 1)
	if n := len(d.p.mu.producers.beginnings); n != 1 {
		t.Errorf("%d producers are remembered, want the last one alone", n)
	}
	d.clock.advance(2 * beginningKept)
	d.p.ExpireProducers()
	if n := len(d.p.mu.producers.beginnings); n != 0 {
		t.Errorf("%d producers are remembered for ever", n)
	}
}
