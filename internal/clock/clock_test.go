package clock

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// machine is a node whose system clock a test can set. It implements Cluster.
type machine struct {
	*Clock
	all        *[]*machine
	clockError atomic.Int64
	down       atomic.Bool
	slow       atomic.Bool // it is alive, and responds too late
	onlyVoter  atomic.Bool
	delay      atomic.Int64 // of the responses to this machine
	logged     strings.Builder
}

func (m *machine) set(clockError time.Duration) { m.clockError.Store(int64(clockError)) }

func (m *machine) Others() (others []int32) {
	for id, other := range *m.all {
		if other != m {
			others = append(others, int32(id))
		}
	}
	return others
}

func (m *machine) Alive(node int32) bool { return !m.down.Load() && !(*m.all)[node].down.Load() }

func (m *machine) HearsMajority() bool {
	alive := 1
	for _, id := range m.Others() {
		if m.Alive(id) {
			alive++
		}
	}
	return m.onlyVoter.Load() || alive > len(*m.all)/2
}

func (m *machine) AskTime(node int32, done func([]byte, error)) {
	other := (*m.all)[node]
	if other.slow.Load() {
		time.AfterFunc(2*respondWithin, func() { done(nil, errors.New("timeout")) })
		return
	}
	response := other.Response()
	time.AfterFunc(time.Duration(m.delay.Load()), func() { done(response, nil) })
}

// withMachines runs a test in virtual time. The machines compare their clocks for the first time after a second.
func withMachines(t *testing.T, clockErrors []time.Duration, test func(*testing.T, []*machine)) {
	synctest.Test(t, func(t *testing.T) {
		var all []*machine
		for _, clockError := range clockErrors {
			m := &machine{all: &all}
			m.set(clockError)
			system := func() time.Time { return time.Now().Add(time.Duration(m.clockError.Load())) }
			m.Clock = New(system, slog.New(slog.NewTextHandler(&m.logged, nil)))
			all = append(all, m)
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for _, m := range all {
			go m.Run(ctx, m)
		}
		test(t, all)
	})
}

func settle() {
	time.Sleep(3 * time.Second)
	synctest.Wait()
}

// want checks how far the machine's time is from the true time.
func (m *machine) want(t *testing.T, ahead time.Duration, mayDelete bool) {
	t.Helper()
	if got := time.Until(m.Now()); got != ahead || m.MayDelete() != mayDelete {
		t.Errorf("the time is %v ahead and MayDelete is %v, want %v and %v", got, m.MayDelete(), ahead, mayDelete)
	}
}

func TestOneWrongClockNeverTakesEffect(t *testing.T) {
	others := map[string]func(a, b *machine){
		"running":       func(_, _ *machine) {},
		"one is down":   func(a, _ *machine) { a.down.Store(true) },
		"one is wrong":  func(a, _ *machine) { a.set(time.Minute) },
		"both are down": func(a, b *machine) { a.down.Store(true); b.down.Store(true) },
		"both are slow": func(a, b *machine) { a.slow.Store(true); b.slow.Store(true) },
	}
	for name, fault := range others {
		t.Run(name, func(t *testing.T) {
			withMachines(t, make([]time.Duration, 3), func(t *testing.T, m []*machine) {
				settle()
				fault(m[1], m[2])
				for _, step := range []time.Duration{3 * time.Hour, -8 * 24 * time.Hour, 4 * time.Second, 0} {
					m[0].set(step)
					m[0].want(t, 0, true)
					settle()
					m[0].want(t, 0, true)
					m[2].want(t, 0, true)
					if strings.HasPrefix(name, "both") { // a wrong clock and a suspended machine look the same
						if _, err := m[0].CheckedTimestamp(t.Context()); (err != nil) != (step != 0) {
							t.Errorf("after a step to %v without a comparison: %v", step, err)
						}
					} else if s := m[0].State(); s.Skew() != step || s.Corrected != (step != 0) {
						t.Errorf("after a step to %v the skew is %v, and Corrected is %v", step, s.Skew(), s.Corrected)
					}
				}
			})
		})
	}
}

func TestMajorityMovesAllNodes(t *testing.T) {
	withMachines(t, make([]time.Duration, 3), func(t *testing.T, m []*machine) {
		settle()
		changed := m[2].State().Changed()
		m[0].set(time.Hour)
		m[1].set(time.Hour)
		<-changed
		settle()
		for _, one := range m {
			one.want(t, time.Hour, true)
		}
	})
}

func TestClockAtTheToleranceDoesNotSwing(t *testing.T) {
	withMachines(t, []time.Duration{Tolerance + time.Millisecond, 0, 0}, func(t *testing.T, m []*machine) {
		settle()
		m[0].set(Tolerance - time.Millisecond)
		settle()
		m[0].want(t, 0, true)
		m[0].set(time.Second)
		settle()
		m[0].want(t, time.Second, true)
	})
}

func TestStartWithoutMajority(t *testing.T) {
	withMachines(t, []time.Duration{-time.Hour, 0, 0}, func(t *testing.T, m []*machine) {
		m[2].down.Store(true)
		m[0].want(t, -time.Hour, false)
		time.Sleep(2 * Postponement)
		m[0].want(t, -time.Hour, false)
		m[1].want(t, 0, false)
		for _, one := range m[:2] {
			if _, err := one.CheckedTimestamp(t.Context()); err == nil || time.Until(one.Timestamp()) != 0 {
				t.Errorf("the state is %+v", one.State())
			}
		}
		m[2].down.Store(false)
		settle()
		m[0].want(t, 0, true)
	})
}

func TestStartWithClocksThatDiffer(t *testing.T) {
	const s = time.Second
	for name, c := range map[string]struct {
		clockErrors []time.Duration // the earliest first
		down        int             // how many of the last nodes
		known       bool
	}{
		"two nodes":                 {[]time.Duration{0, 8 * s}, 0, true},
		"just beyond the tolerance": {[]time.Duration{0, 4 * s}, 0, true},
		"three nodes":               {[]time.Duration{-8 * s, 0, 8 * s}, 0, true},
		"two of three nodes":        {[]time.Duration{0, 8 * s, 0}, 1, true},
		"at the limit":              {[]time.Duration{0, MaxTimestampError}, 0, true},
		"beyond the limit":          {[]time.Duration{0, MaxTimestampError + s}, 0, false},
		"the outer two beyond it":   {[]time.Duration{-40 * s, 0, 40 * s}, 0, false},
		"one is hours ahead":        {[]time.Duration{0, 8 * s, 3 * time.Hour}, 0, false},
		"a minority":                {[]time.Duration{time.Hour, time.Hour + 8*s, 0, 0, 0}, 3, false},
		"a minority that agrees":    {[]time.Duration{time.Hour, time.Hour, 0, 0, 0}, 3, false},
	} {
		t.Run(name, func(t *testing.T) {
			withMachines(t, c.clockErrors, func(t *testing.T, m []*machine) {
				running := len(m) - c.down
				for _, one := range m[running:] {
					one.down.Store(true)
				}
				settle()
				for i, one := range m[:running] {
					one.want(t, c.clockErrors[i], c.known)
					if got, want := one.State().Skew(), c.clockErrors[i]-c.clockErrors[0]; got != want {
						t.Errorf("node %d has the skew %v, want %v", i, got, want)
					}
				}
			})
		})
	}
}

func TestSmallDoubtThatGrowsStopsDeletions(t *testing.T) {
	withMachines(t, []time.Duration{0, 8 * time.Second}, func(t *testing.T, m []*machine) {
		settle()
		m[1].set(3 * time.Hour)
		m[1].want(t, 8*time.Second, true)
		settle()
		m[0].want(t, 0, false)
		m[1].want(t, 3*time.Hour, false)
		for _, want := range []string{"difference=8s deletions_postponed=false", "difference=3h0m0s deletions_postponed=true"} {
			if !strings.Contains(m[0].logged.String(), want) {
				t.Errorf("the log lacks %q: %s", want, &m[0].logged)
			}
		}
	})
}

func TestStartBesideANodeWithAnAgreedTime(t *testing.T) {
	withMachines(t, []time.Duration{time.Hour, 0, 0}, func(t *testing.T, m []*machine) {
		m[0].down.Store(true)
		settle()
		m[0].want(t, time.Hour, false)
		m[2].down.Store(true)
		m[0].down.Store(false)
		settle()
		m[0].want(t, 0, true)
	})
}

func TestSingleNodeFollowsJumpsAndPostponesDeletions(t *testing.T) {
	withMachines(t, make([]time.Duration, 1), func(t *testing.T, all []*machine) {
		m := all[0]
		settle()
		m.set(time.Hour)
		m.want(t, time.Hour, false)
		if !strings.Contains(m.logged.String(), "jumped forward") {
			t.Errorf("the log has %q", &m.logged)
		}
		m.set(0)
		m.want(t, 0, true)

		m.set(time.Hour)
		time.Sleep(Postponement - time.Second)
		m.want(t, time.Hour, false)
		settle()
		m.want(t, time.Hour, true)
		m.set(-time.Hour)
		m.want(t, -time.Hour, true)
	})
}

func TestFrequentSmallStepsDoNotPostponeForever(t *testing.T) {
	withMachines(t, make([]time.Duration, 1), func(t *testing.T, m []*machine) {
		settle()
		ahead := time.Hour
		for range Postponement/time.Minute + 1 {
			ahead += 4 * time.Second
			m[0].set(ahead)
			m[0].want(t, ahead, false)
			time.Sleep(time.Minute)
		}
		m[0].want(t, ahead, true)
	})
}

func TestLastOfTwoNodesActsAsASingleNode(t *testing.T) {
	withMachines(t, make([]time.Duration, 2), func(t *testing.T, m []*machine) {
		settle()
		m[0].onlyVoter.Store(true)
		m[1].down.Store(true)
		m[0].set(time.Hour)
		settle()
		m[0].want(t, time.Hour, false)
		m[1].down.Store(false)
		settle()
		m[0].want(t, 0, true)
	})
}

func TestIgnoredClockStaysIgnoredWhenThePeerStops(t *testing.T) {
	withMachines(t, make([]time.Duration, 2), func(t *testing.T, m []*machine) {
		settle()
		m[0].onlyVoter.Store(true)
		m[0].set(time.Hour)
		settle()
		m[1].down.Store(true)
		settle()
		m[0].want(t, 0, true)
	})
}

func TestStartBehindASlowLink(t *testing.T) {
	withMachines(t, []time.Duration{-time.Hour, 0, 0}, func(t *testing.T, m []*machine) {
		m[0].delay.Store(int64(2 * time.Second))
		if at, err := m[0].CheckedTimestamp(t.Context()); err != nil || time.Since(at).Abs() > time.Second {
			t.Errorf("the timestamp is %v old: %v", time.Since(at), err)
		}
	})
}

// To a virtual machine that was paused with both of its clocks, it looks as if the others had jumped.
func TestTwoAgreedTimesAreBothInDoubt(t *testing.T) {
	withMachines(t, make([]time.Duration, 3), func(t *testing.T, m []*machine) {
		settle()
		m[0].down.Store(true)
		m[1].set(time.Hour)
		m[2].set(time.Hour)
		settle()
		m[2].down.Store(true)
		m[0].down.Store(false)
		settle()
		m[0].want(t, 0, false)
		m[1].want(t, time.Hour, false)
		m[0].set(time.Hour)
		settle()
		m[0].want(t, time.Hour, true)
	})
}

// Whatever one node of three responds, the other two keep their time.
func FuzzResponse(f *testing.F) {
	c := Alone(slog.New(slog.DiscardHandler))
	f.Add(c.Response())
	f.Add([]byte("\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\x80"))
	f.Fuzz(func(t *testing.T, response []byte) {
		r := parseResponse(response, 0)
		before := c.Latest()
		after := before.next(comparison{nodes: 3, systems: []time.Time{r.system, before.origin}, agreed: []time.Time{r.agreed}}, before.origin, 0)
		if after.Since(before) != 0 {
			t.Errorf("the time was stepped by %v", after.Since(before))
		}
	})
}

func BenchmarkNow(b *testing.B) {
	for name, now := range map[string]func() time.Time{"system": time.Now, "node": Alone(slog.Default()).Now} {
		b.Run("clock="+name, func(b *testing.B) {
			for b.Loop() {
				now()
			}
		})
	}
}
