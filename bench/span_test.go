package bench

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestAStallOfTheWholeDuration(t *testing.T) {
	for _, c := range []struct {
		name        string
		stall, took time.Duration
		measured    bool
	}{
		{"none", 0, time.Second, true},
		{"is measured", 5 * time.Second, 4 * time.Second, true},
		{"beyond the overtime", time.Minute, time.Second + overtime, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				resumes := time.Now().Add(c.stall)
				dial := func(ctx context.Context, _ int) (Exchanger, error) {
					return exchangerFunc(func([]byte) error { return pause(ctx, resumes, nil) }), nil
				}
				r, err := ExchangeWith(t.Context(), Load{Topic: "t", RecordBytes: 16, Rate: 100, Warmup: time.Second, Duration: time.Second}, dial)
				if err != nil {
					t.Fatal(err)
				}
				if late := r.Seconds - c.took.Seconds(); late < 0 || late > 0.01 {
					t.Errorf("the run took %v s, want %v", r.Seconds, c.took)
				}
				if (r.Ack != nil) != c.measured || (r.Records > 0) != c.measured {
					t.Errorf("%d records with the times %+v", r.Records, r.Ack)
				}
			})
		})
	}
}

// TestTheShortestRunMeasuresARecord: this duration is over before any writer gets the processor.
func TestTheShortestRunMeasuresARecord(t *testing.T) {
	load := Load{Brokers: fakeBroker(t), Topic: "t", RecordBytes: 64, Rate: 500, Duration: time.Nanosecond}
	r, err := Produce(t.Context(), load)
	if err != nil || r.Records == 0 || r.Ack == nil {
		t.Errorf("Produce: %+v, %v", r, err)
	}
	r, err = Latency(t.Context(), load, 1)
	if err != nil || r.Records == 0 || r.EndToEnd == nil {
		t.Errorf("Latency: %+v, %v", r, err)
	}
}
