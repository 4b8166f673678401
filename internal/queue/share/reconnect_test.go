package share

import (
	"testing"
	"time"
)

func TestLocksAfterALostConnection(t *testing.T) {
	disconnect := func(l *leader) { l.Disconnect(l.now, "a") }
	fetch := func(l *leader) { l.Confirm(l.now, "a") }
	renew := func(l *leader) { l.renew(0, 0, Extend, &Options{}) }
	const whole = 10 * time.Minute
	for name, c := range map[string]struct {
		events []func(*leader)
		lasts  time.Duration
	}{
		"it stays connected":         {[]func(*leader){fetch}, whole},
		"it does not reconnect":      {[]func(*leader){disconnect}, whole},
		"it never got the job":       {[]func(*leader){disconnect, fetch}, confirmWithin},
		"it renews after its fetch":  {[]func(*leader){disconnect, fetch, renew, fetch}, whole},
		"it renews before its fetch": {[]func(*leader){disconnect, renew, fetch}, whole},
		"it is disconnected again":   {[]func(*leader){disconnect, fetch, disconnect}, whole},
	} {
		t.Run(name, func(t *testing.T) {
			l := newLeader(t, Config{Ordered: true, DeliveryLimit: 5}, 1)
			l.cfg.LockDuration = whole
			l.take("a", 1)
			for _, event := range c.events {
				event(l)
			}
			l.Tick(l.now.Add(c.lasts - time.Second))
			if l.Running() != 1 {
				t.Errorf("the lock has ended in less than %v", c.lasts)
			}
			l.Tick(l.now.Add(c.lasts + time.Second))
			if l.Running() != 0 {
				t.Errorf("the lock lasts longer than %v", c.lasts)
			}
		})
	}
}
