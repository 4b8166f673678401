package guesses

import (
	"net/netip"
	"strconv"
	"testing"
	"time"
)

var (
	here, there = netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
	start       = time.Unix(1e9, 0)
)

func plain(from netip.Addr, user, password string) Attempt {
	return Attempt{From: from, User: user, Password: password}
}

func wantLogin(t *testing.T, l *Limiter, now time.Time, a Attempt, within time.Duration) {
	t.Helper()
	if wait, tooMany := l.Note(now, a, true); tooMany || wait > within {
		t.Fatalf("%v waits %v, refused: %v", a, wait, tooMany)
	}
}

func TestGuesserIsSlowedAndUserGetsIn(t *testing.T) {
	var l Limiter
	now := start
	for i := range 100 {
		wait, _ := l.Note(now, plain(here, "alice", strconv.Itoa(i)), false)
		wantLogin(t, &l, now, plain(here, "alice", "right"), 2*time.Second)
		now = now.Add(wait)
	}
	if took := now.Sub(start); took != 89*time.Second {
		t.Errorf("100 guesses took %v", took)
	}
}

func TestFullLineHidesTheRightPassword(t *testing.T) {
	var l Limiter
	for i := range 1000 {
		l.Note(start, plain(here, "alice", strconv.Itoa(i)), false)
	}
	right := plain(here, "alice", "right")
	if _, tooMany := l.Note(start, right, true); !tooMany || !l.Full(start, right) {
		t.Error("guess 1001 of one moment gets its answer")
	}
	wantLogin(t, &l, start, plain(there, "alice", "right"), 0)
	wantLogin(t, &l, start, plain(here, "bob", "right"), 0)
	wantLogin(t, &l, start.Add(time.Second), right, MaxWait)
}

func TestGuessesAtManyNames(t *testing.T) {
	var l Limiter
	wantLogin(t, &l, start, plain(here, "alice", "right"), 0)
	for i := range 100 {
		l.Note(start, plain(here, strconv.Itoa(i), "123456"), false)
	}
	if !l.Full(start, plain(here, "another", "123456")) {
		t.Error("names can be tried without a limit")
	}
	wantLogin(t, &l, start, plain(here, "alice", "right"), 0)
}

func TestOldPasswordsDelayNobody(t *testing.T) {
	var l Limiter
	old := []string{"old", "older", ""}
	for i := range 1000 {
		l.Note(start, plain(here, "alice", old[i%len(old)]), false)
		wantLogin(t, &l, start, plain(here, "alice", "new"), 0)
	}
}

var bySCRAM = Attempt{From: here, User: "alice", SCRAM: true}

func TestStaleClientsOfSCRAMLockNobodyOut(t *testing.T) {
	for _, clients := range []int{1, 6, 30, 190} {
		var l Limiter
		answered := make([]time.Time, clients)
		for now := start; now.Sub(start) < 5*time.Minute; now = now.Add(100 * time.Millisecond) {
			for i := range answered {
				if now.After(answered[i]) {
					wait, _ := l.Note(now, bySCRAM, false)
					answered[i] = now.Add(wait)
				}
			}
			wantLogin(t, &l, now, plain(here, "alice", "new"), 0)
			if clients <= 30 {
				wantLogin(t, &l, now, bySCRAM, 0)
			} else if now.Sub(start) > 10*time.Second { // they have all begun at the same moment
				wantLogin(t, &l, now, bySCRAM, MaxWait)
			}
		}
	}
}

func TestGuessesBySCRAMAreSlow(t *testing.T) {
	var patient, hasty Limiter
	now := start
	for range 100 {
		wait, _ := patient.Note(now, bySCRAM, false)
		now = now.Add(wait)
	}
	if took := now.Sub(start); took != 89*time.Second {
		t.Errorf("100 guesses took %v", took)
	}
	checked := 0
	for now = start; now.Sub(start) < time.Minute; now = now.Add(time.Millisecond) {
		if !hasty.Full(now, bySCRAM) {
			checked++
		}
		hasty.Note(now, bySCRAM, false)
	}
	if checked != 750 {
		t.Errorf("a guesser who waits for no answer has %d guesses in the first minute", checked)
	}
}

func TestManyAddressesLockNobodyOut(t *testing.T) {
	var l Limiter
	for i, from := 0, there; i < maxLines; i, from = i+1, from.Next() {
		l.Note(start, plain(from, "alice", "wrong"), false)
	}
	wantLogin(t, &l, start, plain(here, "alice", "right"), 0)
	if len(l.lines) > maxLines+1 {
		t.Errorf("%d lines are kept", len(l.lines))
	}
}
