package finding

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestHangingSourceDoesNotBlockOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewRegistry(2)
		release := make(chan struct{})
		var calls atomic.Int32
		r.Add(Source{Name: Disk, Check: func() []Finding {
			calls.Add(1)
			<-release
			return nil
		}})
		r.Add(Source{Name: Push, Shared: true, Check: func() []Finding { return []Finding{{What: "down"}} }})
		began := time.Now()
		for range 10 {
			found := r.Check()
			if len(found) != 2 || !strings.Contains(found[0].What, "disk check did not finish") || found[1].What != "down" {
				t.Errorf("found %+v", found)
			}
		}
		if took := time.Since(began); took != checkTimeout || calls.Load() != 1 {
			t.Errorf("the checks took %v, and called the hanging source %d times", took, calls.Load())
		}
		close(release)
		r.Wait()
		if found := r.Check(); len(found) != 1 {
			t.Errorf("after the source has recovered: %+v", found)
		}
	})
}

func TestLimitKeepsOtherSourcesAndSeverities(t *testing.T) {
	others := []Finding{{Source: Push, Severity: Problem}, {Source: Mirror, Severity: Warning}}
	flood := slices.Repeat([]Finding{{Source: Push, Severity: Warning}}, 500)
	rest := Limit(append(flood, others...), 1)[MaxPerSource:]
	if !strings.Contains(rest[0].What, "of its 500 push") || !slices.Equal(rest[1:], others) {
		t.Errorf("beyond the limit: %+v", rest)
	}
}

func TestMergeListsEachSubjectOnce(t *testing.T) {
	first := []Finding{{Source: Disk, Node: new(int32(1))}, {Source: Mirror, Topic: "a", What: "for 31s"}}
	second := []Finding{{Source: Disk, Node: new(int32(2))}, {Source: Mirror, Topic: "b"}, {Source: Mirror, Topic: "a", What: "for 32s"}}
	if got := Merge([][]Finding{first, second}); !slices.Equal(got, slices.Concat(first, second[:2])) {
		t.Errorf("got %+v", got)
	}
}

func TestOutageHasTheRemedyOfItsCause(t *testing.T) {
	for cause, remedy := range map[string]string{
		CutOff: "firewalls", Unheard: "firewalls", CertificateExpired: "--renew", "its disk does not respond": "check its disk",
	} {
		if f := OfOutage(2, cause); *f.Node != 2 || !strings.Contains(f.Fix, remedy) {
			t.Errorf("%s: node %d, remedy %q", cause, *f.Node, f.Fix)
		}
	}
}

// A queue's backlog can fill a disk, and deleting its topic loses those jobs.
func TestFullDiskNamesHarmlessRemediesFirst(t *testing.T) {
	harmless, _, _ := strings.Cut(OfDisk("its disk", 100<<30, 1<<30, nil)[0].Fix, "delete")
	harmless, _, _ = strings.Cut(harmless, "shorten")
	for _, remedy := range []string{"enlarge", "rebalance", "workers"} {
		if !strings.Contains(harmless, remedy) {
			t.Errorf("%q is not among the first remedies: %s", remedy, harmless)
		}
	}
}
