package queue

import (
	"testing"

	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/sharestate"
)

// Package sharestate writes the first byte of its requests itself. It must be the one in the table.
func TestStateCallsHaveTheirNumbers(t *testing.T) {
	for want, ask := range map[peercall.Call]sharestate.Ask{
		peercall.SaveState: {}, peercall.DeleteState: {Delete: true},
		peercall.LoadStatePart: {Load: true}, peercall.StateSummary: {Peek: true},
	} {
		if got := peercall.Call((&stateCall{ask: ask}).Encode()[0]); got != want {
			t.Errorf("%+v is call %d, want %d", ask, got, want)
		}
	}
}
