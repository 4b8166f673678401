package flow

import (
	"math/rand/v2"
	"slices"
	"time"
)

// search chooses the next probe among the jobs that are skipped during a pause. Bad jobs often come in a row, so the
// next job in the queue is the worst choice.
type search struct {
	best    *candidate // nil until a job was seen
	skipped int        // since the last probe, by weightOf

	passed map[int32]int64 // by partition, the highest offset that was skipped during the last outage
	began  event           // of that outage
}

// candidate is a job that could be the next probe. The lowest rank wins.
type candidate struct {
	Place
	rank [5]int64
}

// searches reports whether the next probe is chosen. The first is not, because most pauses end with it.
func (f *Flow) searches() bool { return f.streak.probes > 0 && !f.streak.refused }

// consider makes a job the next probe if it is the best so far: by its key, its failures, and then the newest. Every
// second probe is a random job, preferably of a key that has worked, because the best ones may be a row of bad jobs too.
func (f *Flow) consider(j Job) {
	var failing, neverWorked, tieBreak int64
	k := f.key(j.Key)
	random := f.streak.probes%2 == 0
	if k.failing && !random {
		failing = 1
	}
	if !k.worked && (k.failing || random) {
		neverWorked = 1
	}
	if random {
		tieBreak = int64(rand.NewPCG(uint64(j.Offset), uint64(f.streak.probes)).Uint64())
	} else if failed := f.jobs[j.Place]; failed != nil {
		tieBreak = int64(failed.failures)
	}
	c := &candidate{j.Place, [...]int64{failing, neverWorked, tieBreak, -j.Published.UnixMilli(), -j.Offset}}
	if f.search.best == nil || slices.Compare(c.rank[:], f.search.best.rank[:]) < 0 {
		f.search.best = c
	}
}

// probeEarly ends the pause for a job whose key is not failing, as long as the failures concern only a few keys.
func (f *Flow) probeEarly(now time.Time, j Job) {
	if f.key(j.Key).failing || !now.Before(f.nextProbe) || f.open >= f.Slots || !f.streak.addKey(j.Key) {
		return
	}
	f.nextProbe = now
	f.search.best = &candidate{Place: j.Place, rank: [5]int64{-1}}
}

// waitForProbe returns how a job waits during a search. The best job comes back at the time of the probe, and the
// others a moment later. By then any job will do, because the best one may have been cancelled.
func (f *Flow) waitForProbe(now time.Time, j Job) Wait {
	s := &f.search
	pause := f.nextProbe.Sub(now)
	if s.best.Place == j.Place || pause+probeLead <= 0 {
		return Wait{Delay: max(pause, 0)}
	}
	s.passed[j.Partition] = max(s.passed[j.Partition], j.Offset)
	s.skipped += weightOf(j)
	return Wait{Delay: max(pause, 0) + probeLead, Behind: true}
}

// passedAt returns when a job has lost its turn to a probe, or 0. Once that probe has succeeded, the failures of
// such jobs do not speak against the endpoint, so a long row of bad jobs causes only one pause.
func (s *search) passedAt(job Place) event {
	if last, ok := s.passed[job.Partition]; ok && job.Offset <= last {
		return s.began
	}
	return 0
}

// endRowAt is called for a job that has succeeded. The skipped jobs after it are in no row of bad jobs, so their
// failures would show a new outage.
func (s *search) endRowAt(job Place) {
	if last, ok := s.passed[job.Partition]; ok {
		s.passed[job.Partition] = min(last, job.Offset)
	}
}

func weightOf(j Job) int { return 1 + j.Bytes/skipBytes }
