package sharehub

import (
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
)

func TestOutageOfOneQueueLeavesOthersTheirHistories(t *testing.T) {
	hub := new(Hub)
	now := time.Unix(1_700_000_000, 0)
	failure := share.Options{Delay: time.Hour, Error: queuewire.JobError{Stack: strings.Repeat("s", queuewire.MaxStackBytes)}}
	// failJobs lets so many jobs of a new partition fail, and returns the newest attempt.
	failJobs := func(jobs int64) (*Partition, queuewire.Attempt) {
		p := &Partition{hub: hub}
		s := share.New(now, share.Config{LockDuration: time.Minute, MaxAcquired: 1, RecordsAttempts: true}, share.State{})
		p.mu.share = s
		for offset := range jobs {
			now = now.Add(time.Millisecond)
			p.limitHistories()
			s.Acquire(now, "a", share.Reading{From: offset, To: offset + 1, Batches: []share.Read{{First: offset, Last: offset}}}, share.Limits{MaxRecords: 1})
			nack := share.Acknowledgement{First: offset, Last: offset, Verdicts: []share.Verdict{share.Release}, Options: failure}
			if _, err := s.Acknowledge(now, "a", []share.Acknowledgement{nack}, nil); err != nil {
				t.Fatal(err)
			}
			s.Flush()
			s.Written(now)
		}
		p.limitHistories()
		return p, s.History(jobs - 1).Attempts[0]
	}

	large, newest := failJobs(historyBudgetBytes/queuewire.MaxStackBytes + 2000)
	if bytes := hub.histories.bytes.Load(); !newest.Trimmed || bytes > historyBudgetBytes+100_000 {
		t.Errorf("the histories have %d bytes, and the newest attempt is %+v", bytes, newest)
	}
	small, newest := failJobs(100)
	if newest.Trimmed || newest.Error != failure.Error {
		t.Errorf("the other queue's attempt is %+v", newest)
	}
	large.setHistoryBytes(0)
	small.setHistoryBytes(0)
	if hub.histories.bytes.Load() != 0 || hub.histories.partitions.Load() != 0 {
		t.Error("the hub still counts partitions that are discarded")
	}
}
