package queuewire

import (
	"strconv"
	"testing"
)

func TestCycles(t *testing.T) {
	var trail Trail
	add := func(queue string, deliveries int16) {
		trail.Add(Stay{Topic: queue, Group: queue, Timestamp: 5, Deliveries: deliveries})
	}
	add("wait", 0)
	add("work", 2)
	add("more", 0)
	for queue, want := range map[string]bool{"wait": false, "work": false, "more": true, "other": false} {
		if trail.CameRound(queue, queue) != want {
			t.Errorf("it has come round to %s: %v", queue, !want)
		}
	}
	for at, want := range map[int64]bool{5: true, 6: false} { // a client has published it again
		if _, ok := ParseTrail(trail.Encode(), at); ok != want {
			t.Errorf("the trail counts with the timestamp %d: %v", at, ok)
		}
	}
	for i := range 2 * mostStays {
		add(strconv.Itoa(i), 0)
	}
	if len(trail.Queues) != mostStays || !trail.CameRound("0", "0") {
		t.Errorf("a long cycle has %d entries, and is not found", len(trail.Queues))
	}
}

func FuzzTrail(f *testing.F) {
	f.Add([]byte(`{"written":0,"deliveries":1,"queues":[{"topic":"a","group":"a","cause":"expired","count":1}]}`))
	f.Fuzz(func(t *testing.T, value []byte) {
		trail, _ := ParseTrail(value, 0)
		if trail.Add(Stay{Topic: "a", Group: "a"}); !trail.CameRound("a", "a") || len(trail.Queues) > mostStays {
			t.Errorf("the trail is %s", trail.Encode())
		}
	})
}
