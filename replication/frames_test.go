//go:build ci

package replication

import (
	"fmt"
	"testing"
	"time"
)

func TestFramesOfNodes(t *testing.T) {
	h := heartbeat{answer: true, hears: true, sent: 7 * time.Second, suspicions: 3}
	if got, err := decodeHeartbeat(h.encode()); err != nil || got != h {
		t.Errorf("%+v, %v", got, err)
	}
	l := leads{testGroup(1), 8, []int32{1, 3}}
	b := appendLeads([]byte{0, 0, 0, 1}, l)
	if got, err := decodeLeads(b); err != nil || fmt.Sprint(got) != fmt.Sprint([]leads{l}) {
		t.Errorf("%+v, %v", got, err)
	}
}

// FuzzFramesOfNodes: whatever peers send, it is understood or refused.
func FuzzFramesOfNodes(f *testing.F) {
	f.Add(heartbeat{answer: true, sent: 3}.encode())
	f.Add(appendLeads([]byte{0, 0, 0, 1}, leads{testGroup(1), 8, []int32{1, 3}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if h, err := decodeHeartbeat(b); err == nil && len(h.encode()) != len(b) {
			t.Errorf("heartbeat %v from %x", h, b)
		}
		if list, err := decodeLeads(b); err == nil && len(list) > len(b)/leadsMinBytes {
			t.Errorf("%d leaders in %d bytes", len(list), len(b))
		}
	})
}
