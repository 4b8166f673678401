package schedule

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/fanfold/fanfold/internal/lock"
	"github.com/fanfold/fanfold/internal/peercall"
)

// maxSkew is by how much clocks may differ.
const maxSkew = time.Minute

// clockCheck is the last comparison with the other nodes' clocks. Schedules that fire together share it.
type clockCheck struct {
	lock.Mutex
	at  time.Time
	err error
}

// Now returns the time by which schedules fire.
func (s *Scheduler) Now() time.Time { return s.cfg.Hub.Wall() }

func (s *Scheduler) answerClock(_ []byte, reply peercall.Reply) {
	reply(binary.AppendVarint(nil, s.Now().UnixMilli()), nil)
}

// agreedNow returns the time, if most living nodes agree with it. One job from a clock that is far ahead would
// silence its schedule until that time.
func (s *Scheduler) agreedNow(ctx context.Context) (time.Time, error) {
	c := &s.clocks
	c.Lock()
	defer c.Unlock()
	now := s.Now()
	if now.Sub(c.at).Abs() > 2*compareWithin {
		c.at, c.err = now, s.compareClocks(ctx, now)
	}
	return now, c.err
}

const compareWithin = time.Second

func (s *Scheduler) compareClocks(ctx context.Context, now time.Time) error {
	others := s.cfg.Queues.OtherNodes()
	missing, why := (len(others)+1)/2, "they do not answer"
	ctx, cancel := context.WithTimeout(ctx, compareWithin)
	defer cancel()
	s.cfg.Peers.AskEach(ctx, others, []byte{byte(peercall.Clock)}, func(node int32, answer []byte) {
		millis, _ := binary.Varint(answer)
		if theirs := time.UnixMilli(millis); theirs.Sub(now).Abs() > maxSkew {
			why = fmt.Sprintf("it shows %s, and that of node %d shows %s; correct the wrong one", timeText(now), node, timeText(theirs))
			return
		}
		missing--
		if missing == 0 {
			cancel()
		}
	})
	if missing > 0 {
		return fmt.Errorf("most nodes do not confirm the clock of the partition's leader: %s", why)
	}
	return nil
}

// checkNotAhead returns an error if a schedule has got further than the clock.
func checkNotAhead(done, now time.Time) error {
	if done.Sub(now) <= maxSkew {
		return nil
	}
	return fmt.Errorf("the clock was set back: the schedule has run up to %s, and repeats no tick; "+
		"if the clock is right now, wait until then, or reset the schedule", timeText(done))
}

func timeText(t time.Time) string { return t.UTC().Format(time.RFC3339) }
