package amqp

import (
	"testing"
	"time"
)

func TestClientKeepsRoomWhileItSends(t *testing.T) {
	for pace, want := range map[int64]time.Duration{0: maxStalled, leastPace / 2: 2 * maxStalled, 2 * leastPace: maxKept} {
		var k keeping
		kept := time.Second
		for !k.tooLong(pace) {
			kept += time.Second
		}
		if kept != want {
			t.Errorf("at %d bytes a second it keeps its room for %v; want %v", pace, kept, want)
		}
	}
}
