//go:build ci

package replication

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// A replica that was started again does not vote, for itself neither, while a
// leader may still trust in what it answered before.
func TestPromisesOutliveTheProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		tr := newTransport(nil, GroupID{}, "1-1", nil, nil, newLiveness(time.Now).promisedUntil(), nil)
		if tr.standAbove(0) {
			t.Error("it stands at once")
		}
		if err := tr.keepPromises(); err != nil {
			t.Error(err)
		}
		if took := time.Since(began).Round(time.Millisecond); took != majorityWindow {
			t.Errorf("it votes after %v, want %v", took, majorityWindow)
		}
		if !tr.standAbove(0) {
			t.Error("it does not stand when it may")
		}
		tr.Close()
		bound := newTransport(nil, GroupID{}, "1-1", nil, nil, time.Now().Add(time.Hour), nil)
		bound.Close()
		if err := bound.keepPromises(); !errors.Is(err, errTransportClosed) {
			t.Errorf("a vote after the end: %v", err)
		}
	})
}
