package deadletter

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// Whatever answer about origins is accepted means the same when it is encoded again.
func FuzzOrigins(f *testing.F) {
	f.Add(peercall.Encode(encodeOrigins([]sharehub.Origin{{Offset: 1, Timestamp: 2}}, nil)))
	f.Fuzz(func(t *testing.T, b []byte) {
		if origins, err := decodeOrigins(peercall.Decode(b)); err == nil && !bytes.Equal(peercall.Encode(encodeOrigins(origins, nil)), b) {
			t.Errorf("%x is read as %v", b, origins)
		}
	})
}

// Nodes of earlier releases read these bytes.
func TestRequestKeepsItsBytes(t *testing.T) {
	a := request{peercall.WriteDeadLetters, share.Producer{ID: 1, Topic: [16]byte{2}, Partition: 3, From: 4}, []byte{5}}
	const want = "43" + "0000000000000001" + "02000000000000000000000000000000" + "00000003" + "0000000000000004" + "05"
	if got := fmt.Sprintf("%x", a.encode()); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
