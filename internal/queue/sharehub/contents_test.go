package sharehub

import (
	"context"
	"encoding/binary"
	"hash/crc32"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol/record"
)

func (r *rig) view() queuewire.View {
	r.t.Helper()
	synctest.Wait()
	v, err := r.View(r.t.Context(), 0, 10)
	if err != nil {
		r.t.Fatal(err)
	}
	return v
}

func TestOrderHoldsWhenOtherSettingsChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs := newTestLog(t)
		jobs.publish(record.None, "same", "same")
		r := newRig(t, &testStore{}, jobs, share.Config{Ordered: true})
		r.want("a", 0)
		for _, change := range []func(){
			func() { r.cfg.Later = true }, func() { r.cfg.Committed = true }, func() { r.cfg.Later = false },
		} {
			change()
			r.hub.Reconfigure()
			jobs.publish(record.None, "same")
			r.want("b")
		}
		r.mustAccept("a", 0)
		r.want("b", 1)
	})
}

// notGzip is a batch of one record that claims to be compressed, and is not.
func notGzip(t *testing.T) []byte {
	b, err := record.NewBuilder(record.None, 0)
	if err != nil {
		t.Fatal(err)
	}
	b.Append(1, []byte("key"), []byte("value"), nil)
	raw, err := b.Build(nil)
	if err != nil {
		t.Fatal(err)
	}
	raw[22] |= byte(record.Gzip) // the attributes
	binary.BigEndian.PutUint32(raw[17:], crc32.Checksum(raw[21:], crc32.MakeTable(crc32.Castagnoli)))
	return raw
}

// A batch that cannot be decoded becomes a dead letter, or is delivered if there are none. It holds
// up nothing.
func TestUndecodableBatchHoldsUpNothing(t *testing.T) {
	for _, deadLetters := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			jobs := newTestLog(t)
			jobs.publish(record.None, "before")
			jobs.append(notGzip(t))
			jobs.publish(record.None, "after")
			r := newRig(t, &testStore{}, jobs, share.Config{Ordered: true, DeadLetters: deadLetters})
			if !deadLetters {
				if r.want("a", 0, 1, 2); !strings.Contains(r.view().Warning, "offset 1") {
					t.Errorf("the warning is %q", r.view().Warning)
				}
				return
			}
			r.want("a", 0, 2)
			synctest.Wait()
			if letters := r.hub.cfg.DeadLetters.(*testDeadTopic).logs[0].HighWatermark(); letters != 1 {
				t.Errorf("there are %d dead letters", letters)
			}
		})
	}
}

func TestDelaysThatAreNotHonouredAreReported(t *testing.T) {
	for name, c := range map[string]struct {
		cfg           share.Config
		delay, warned string
		delivered     bool
	}{
		"no delays":       {share.Config{}, "2d", "fanfold.delivery.delays", true},
		"invalid":         {share.Config{Later: true, DeadLetters: true}, "soon", `"soon"`, true},
		"no dead letters": {share.Config{Later: true, StrictDelays: true}, "soon", `"soon"`, true},
		"too long":        {share.Config{Later: true}, "100w", "365 days", false},
		"rejected":        {share.Config{Later: true, StrictDelays: true, DeadLetters: true}, "soon", "", false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				jobs := newTestLog(t)
				delayedJobs(t, jobs, record.Gzip, 1, func(int) string { return c.delay })
				r := newRig(t, &testStore{}, jobs, c.cfg)
				got, v := r.fetch(Fetch{Member: "a"}), r.view()
				if (len(got) == 1) != c.delivered || !strings.Contains(v.Warning, c.warned) || (v.Warning == "") != (c.warned == "") {
					t.Fatalf("%v are delivered, with the warning %q", got, v.Warning)
				}
				if c.warned != "" {
					return
				}
				if why := r.hub.cfg.DeadLetters.(*testDeadTopic).letters()["job"][0]["__dlq.errors.message"]; !strings.Contains(why, `"soon"`) {
					t.Errorf("the dead letter says %q", why)
				}
				if err := r.BringBack(t.Context(), 0, 0, 0); err != nil {
					t.Fatal(err)
				}
				r.want("a", 0) // a person has decided that it is to run
			})
		})
	}
}

// Without any worker, ready is what one could take now.
func TestCountsBeforeAnyWorkerAsks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs := newTestLog(t)
		delayedJobs(t, jobs, record.None, 3*mostSeen, func(i int) string { return []string{"1d", "2d"}[i%2] })
		jobs.publish(record.None, "hot", "hot", "hot", "other")
		r := newRig(t, &testStore{}, jobs, share.Config{Later: true, Ordered: true})
		if v := r.view(); v.Ready != 2 || v.Blocked != 2 || v.Delayed != 3*mostSeen || v.Unread != 0 {
			t.Errorf("%+v", v.Counts)
		}
		r.want("a", 3*mostSeen, 3*mostSeen+3)
	})
}

// unanswered stores dead letters, and loses its answers until it is mended.
type unanswered struct {
	DeadLetters
	mended atomic.Bool
}

func (u *unanswered) Write(ctx context.Context, p share.Producer, batch []byte) (int64, error) {
	_, _ = u.DeadLetters.Write(ctx, p, batch)
	return 0, errLost
}

func (u *unanswered) Last(ctx context.Context, p share.Producer) (int32, error) {
	if last, err := u.DeadLetters.Last(ctx, p); last < 0 || u.mended.Load() {
		return last, err
	}
	return 0, errLost
}

// A redrive can read a dead letter before the queue knows that it is stored.
func TestRedriveBeforeTheDeadLetterIsConfirmed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs := newTestLog(t)
		jobs.publish(record.None, "job")
		r := newRig(t, &testStore{}, jobs, share.Config{DeadLetters: true})
		letters := &unanswered{DeadLetters: r.hub.cfg.DeadLetters}
		r.hub.cfg.DeadLetters = letters
		r.want("a", 0)
		r.Acknowledge("a", []share.Acknowledgement{{Verdicts: []share.Verdict{share.Reject}}}, func(error) {})
		time.Sleep(time.Minute) // the pauses between attempts are long by then
		letters.mended.Store(true)
		if r.BringBack(t.Context(), 0, 0, 0) != nil {
			synctest.Wait()
			if err := r.BringBack(t.Context(), 0, 0, 0); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Minute)
		r.want("b", 0)
	})
}

// A job that takes longer than its lock runs again and again. Whoever looks at the queue is told why.
func TestViewWarnsOfLocksThatRanOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs := newTestLog(t)
		jobs.publish(record.None, "job")
		r := newRig(t, &testStore{}, jobs, share.Config{})
		if r.want("a", 0); r.view().Warning != "" {
			t.Errorf("while the job is locked the warning is %q", r.view().Warning)
		}
		if <-time.After(r.LockDuration() + time.Second); !strings.Contains(r.view().Warning, "a visibility timeout has expired") {
			t.Errorf("after the lock time the warning is %q", r.view().Warning)
		}
		if <-time.After(timeoutShown); r.view().Warning != "" {
			t.Errorf("much later the warning is %q", r.view().Warning)
		}
	})
}
