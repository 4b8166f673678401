package sharehub

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol/record"
)

func headersOf(pairs ...string) (all []record.RecordHeader) {
	for i := 0; i < len(pairs); i += 2 {
		all = append(all, record.RecordHeader{Key: []byte(pairs[i]), Value: []byte(pairs[i+1])})
	}
	return all
}

// publishNow appends a record with the names and values of headers.
func (l *testLog) publishNow(value string, headers ...string) {
	l.t.Helper()
	b, err := record.NewBuilder(record.None, 0)
	if err != nil {
		l.t.Fatal(err)
	}
	b.Append(time.Now().UnixMilli(), nil, []byte(value), headersOf(headers...))
	raw, err := b.Build(nil)
	if err != nil {
		l.t.Fatal(err)
	}
	l.append(raw)
}

// wantDead lets time pass, and checks how many dead letters there are.
func (r *rig) wantDead(after time.Duration, want int) map[string][]map[string]string {
	r.t.Helper()
	<-time.After(after)
	synctest.Wait()
	all := r.hub.cfg.DeadLetters.(*testDeadTopic).letters()
	if len(all) != want {
		r.t.Fatalf("the dead letters are %v; want %d", all, want)
	}
	return all
}

func TestWhenJobsExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		jobs := newTestLog(t)
		jobs.publishNow("held")
		jobs.publishNow("unreadable", queuewire.HeaderTTL, "soon")
		jobs.publishNow("shorter", queuewire.HeaderTTL, "2s")
		jobs.publishNow("longer", queuewire.HeaderTTL, "1h")
		jobs.publishNow("delayed", deliverAfter, "1m")
		r := newRig(t, &testStore{}, jobs, share.Config{DeadLetters: true, Later: true, Expiry: share.Expiry{TTL: 10 * time.Second, Headers: true}})
		if got := r.fetch(Fetch{Member: "a", Limits: share.Limits{Most: 1}}); len(got) != 1 || got[0] != 0 {
			t.Fatalf("the worker gets %v", got)
		}
		if why := r.wantDead(time.Second, 1)["unreadable"][0][queuewire.DeadMessage]; !strings.Contains(why, `"soon" is not a duration`) {
			t.Errorf("the reason is %q", why)
		}
		if why := r.wantDead(time.Second, 2)["shorter"][0][queuewire.DeadMessage]; why != "The job has expired." {
			t.Errorf("the reason is %q", why)
		}
		r.wantDead(27*time.Second, 3)
		r.wantDead(time.Second, 4) // the lock has run out
		r.wantDead(39*time.Second, 4)
		r.wantDead(time.Second, 5)
		if err := r.BringBack(t.Context(), 2, 2, 0); err != nil {
			t.Fatal(err)
		}
		r.wantDead(time.Hour, 5)
		r.want("a", 2)
		if v := r.view(); v.Removed != (queuewire.Removed{Expired: 4}) {
			t.Errorf("the view has %+v", v.Removed)
		}
	})
}

func TestIgnoredTTLIsReported(t *testing.T) {
	for want, cfg := range map[string]share.Config{"fanfold.expiry.headers": {}, "cannot be read": {Expiry: share.Expiry{Headers: true}}} {
		synctest.Test(t, func(t *testing.T) {
			jobs := newTestLog(t)
			jobs.publishNow("job", queuewire.HeaderTTL, "-5")
			r := newRig(t, &testStore{}, jobs, cfg)
			if r.want("a", 0); !strings.Contains(r.view().Warning, want) {
				t.Errorf("the warning is %q; want %q", r.view().Warning, want)
			}
		})
	}
}

func FuzzTTL(f *testing.F) {
	for _, text := range []string{"0", "1500", "90m", "PT1H", "-1", "99999999999999999", ""} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if ttl, has, err := TTLOf(headersOf(queuewire.HeaderTTL, text)); !has || err == nil && (ttl < 0 || ttl > queuewire.MaxTTL) {
			t.Errorf("%q is read as %v, %v", text, ttl, has)
		}
	})
}
