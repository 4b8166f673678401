package share

import (
	"testing"
	"time"
)

func TestEndDelays(t *testing.T) {
	const delayed = 30_000 // so many that most are in pages
	for name, cfg := range map[string]Config{"plain": {}, "ordered": {Ordered: true}, "fair": {Fair: true}} {
		t.Run(name, func(t *testing.T) {
			cfg.Later = true
			l := newLeader(t, cfg, delayed)
			l.fill = func(offset int64, b *Read) {
				b.Later = append(b.Later, Later{Offset: offset, NotBefore: l.now.Add(time.Hour + time.Duration(offset)*time.Second)})
			}
			l.take("a", 1)
			l.Reschedule(l.now, 0, l.now.Add(time.Hour), nil)
			l.store()
			if l.paged == 0 || l.HeaderDelays() != delayed-1 {
				t.Fatalf("%d records wait for their header's time, in %d pages", l.HeaderDelays(), l.paged)
			}
			on := l.cfg
			off := on
			off.Later = false
			off.EndDelays = true
			for _, step := range []func(){func() { l.SetConfig(off) }, l.failOver} {
				step()
				if got := l.take("a", 1); len(got) != 1 || got[0] == 0 || l.held != 1 {
					t.Fatalf("without delays a member gets %v, and %d records are held; want only the rescheduled one held", got, l.held)
				}
			}
			l.SetConfig(on)
			if got := l.take("a", 1); got != nil {
				t.Errorf("with delays on again, a member gets %v", got)
			}
		})
	}
}
