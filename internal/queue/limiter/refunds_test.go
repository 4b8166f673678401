package limiter

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// A leader delivers all that it may, and workers return some of these jobs. The other jobs stay within the rate,
// although requests are delayed and repeated, the leader's clock is wrong, and the machine fails.
func TestRefundsKeepTheRate(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		limit := Limit{Rate: 3, Per: time.Minute}
		r := newRig(t)
		key := rapid.Uint64Range(0, 1).Draw(t, "key")
		skew := rapid.SampledFrom([]time.Duration{0, -time.Hour, -5 * time.Second, 5 * time.Second, time.Hour}).Draw(t, "skew")
		var sent []*Request
		var delivered []time.Time // of the jobs that were not returned
		pass := func(t *rapid.T) {
			r.now = r.now.Add(time.Duration(rapid.IntRange(1, 30_000).Draw(t, "ms")) * time.Millisecond)
		}
		request := func(u Use, refunds ...Refund) *Request {
			u.Key = key
			sent = append(sent, &Request{
				Group: "g", Number: int64(len(sent) + 1), Limits: Limits{limit, limit},
				Uses: []Use{u}, Refunds: refunds, Sent: r.now.Add(skew).UnixMilli(),
			})
			return sent[len(sent)-1]
		}
		ask := func(req *Request) Grant {
			grants, err := r.ask(req)
			if err != nil {
				t.Fatal(err)
			}
			return grants[0]
		}
		t.Repeat(map[string]func(*rapid.T){
			"wait":              pass,
			"the machine fails": r.failOverAnywhere,
			"deliver": func(t *rapid.T) {
				jobs := ask(request(Use{WantStarts: rapid.Int64Range(1, 3).Draw(t, "want"), Waits: true})).Starts
				ask(request(Use{Started: jobs}))
				delivered = append(delivered, slices.Repeat([]time.Time{r.now}, int(jobs))...)
				if n := len(delivered) - int(limit.Rate); jobs > 0 && n > 0 && r.now.Sub(delivered[n-1]) < limit.Per {
					t.Fatalf("jobs were delivered at %v", delivered[n-1:])
				}
			},
			"return": func(t *rapid.T) {
				if len(delivered) == 0 {
					return
				}
				i := rapid.IntRange(max(0, len(delivered)-5), len(delivered)-1).Draw(t, "job")
				req := request(Use{}, Refund{Key: key, Jobs: 1, Age: r.now.Sub(delivered[i])})
				delivered = slices.Delete(delivered, i, i+1)
				for range rapid.IntRange(1, 2).Draw(t, "copies") {
					if skew <= 0 && rapid.Bool().Draw(t, "delayed") { // a delay cannot be told from a clock that is ahead
						pass(t)
					}
					ask(req)
				}
			},
		})
	})
}

// If the refund removed the later job's start, the rate would allow another job too soon.
func TestRefundSparesLaterStarts(t *testing.T) {
	for name, sentOffset := range map[string]time.Duration{"delayed request": -20 * time.Second, "fast clock": 20 * time.Second} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			req := &Request{Group: "g", Limits: Limits{Queue: Limit{Rate: 2, Per: time.Minute}}}
			ask := func(u Use) int64 {
				req.Number++
				req.Uses = []Use{u}
				grants, err := r.ask(req)
				if err != nil {
					t.Fatal(err)
				}
				req.Refunds = nil
				return grants[0].Starts
			}
			began := r.now
			deliver := func(after time.Duration, want int64) {
				r.now = began.Add(after)
				got := ask(Use{WantStarts: 1, Waits: true})
				if got != want {
					t.Fatalf("after %v, %d jobs may start, want %d", after, got, want)
				}
				ask(Use{Started: got})
			}
			deliver(0, 1)
			deliver(30*time.Second, 1)
			const arrival = 55 * time.Second
			req.Sent = began.Add(arrival + sentOffset).UnixMilli()
			req.Refunds = []Refund{{Jobs: 1, Age: arrival + min(sentOffset, 0)}}
			deliver(arrival, 1)
			deliver(70*time.Second, 0)
			deliver(95*time.Second, 1)
		})
	}
}
