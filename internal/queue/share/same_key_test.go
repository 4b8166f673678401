package share

import (
	"testing"
	"time"
)

// A change of the configs has the records read again, while their release is not stored yet.
func TestReleasedRecordsOfAKeyKeepTheirOrder(t *testing.T) {
	l := newLeader(t, Config{Ordered: true}, 2)
	l.keyed(func(int64) uint64 { return 1 })
	l.seeAll()
	if got := l.Acquire(l.now, "a", Reading{0, 2, []Read{{First: 0, Last: 1}}}, Limits{MaxRecords: 2, SameKey: true}); len(got) != 1 || got[0].Last != 1 {
		t.Fatalf("the member gets %v", got)
	}
	l.Leave(l.now, "a")
	cfg := l.cfg
	cfg.Expiry.TTL = time.Hour
	l.SetConfig(cfg)
	l.seeAll()
	l.store()
	l.want("b", 0)
}
