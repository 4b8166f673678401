//go:build ci

package combinations

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// slack is how much later than its exact time something may take effect. Delays are rounded, and changes are stored
// and reported to the limiter first.
const slack = 400 * time.Millisecond

// job is what the model knows of a job.
type job struct {
	queueapi.Place
	key      string // "": it has none
	priority uint8
	bytes    int64

	published time.Time
	ttl       time.Duration // of its header; 0: it has none
	due       time.Time     // when its delay, snooze or backoff has certainly ended
	lockedTo  time.Time     // when its lock has certainly ended; zero: no worker has it
	keptTo    time.Time     // until when a worker that has it certainly keeps it
	failures  int
	snoozed   bool
	lost      bool // a worker has let its lock expire
	finished  bool
	doubtful  bool // a rule of the queue may have removed it
}

func (j *job) String() string {
	return fmt.Sprintf("%d:%d (key %q, priority %d, %d failures, snoozed: %t)", j.Partition, j.Offset, j.key, j.priority, j.failures, j.snoozed)
}

func (j *job) running() bool { return !j.lockedTo.IsZero() }

// start is a delivery, which counts against the rates.
type start struct {
	key string
	at  time.Time
}

// model errs on the safe side: a job that it calls eligible certainly is, but the queue may deliver others too.
type model struct {
	config configs.ShareGroupConfig
	open   [][]*job // by partition and in the order of offsets; advance removes finished ones
	jobs   map[queueapi.Place]*job
	starts []start
}

func millis[T int32 | int64](n T) time.Duration { return time.Duration(n) * time.Millisecond }

func (m *model) add(j *job) {
	m.jobs[j.Place] = j
	m.open[j.Partition] = append(m.open[j.Partition], j)
	m.noteOverflow(j.Partition)
	m.noteReplaced(j.Partition)
}

// advance applies what happens by itself until now: locks end, and jobs expire.
func (m *model) advance(now time.Time) {
	for partition := range m.open {
		m.open[partition] = slices.DeleteFunc(m.open[partition], func(j *job) bool { return j.finished })
		for _, j := range m.open[partition] {
			if j.running() && now.After(j.lockedTo) {
				j.lost = true
				m.fail(j, j.lockedTo)
			}
			j.doubtful = j.doubtful || m.mayExpire(j, now.Add(slack))
		}
		m.noteOverflow(int32(partition))
		m.noteReplaced(int32(partition))
	}
	m.starts = slices.DeleteFunc(m.starts, func(s start) bool { return now.Sub(s.at) > time.Minute })
}

func (m *model) mayExpire(j *job, at time.Time) bool {
	age := at.Sub(j.published)
	return m.config.TTLMillis > 0 && age >= millis(m.config.TTLMillis) || m.config.TTLHeaders && j.ttl > 0 && age >= j.ttl
}

// noteOverflow marks the jobs that a limit of the length may have dropped.
func (m *model) noteOverflow(partition int32) {
	if !m.config.DropOldest {
		return
	}
	var jobs, bytes int64
	for _, j := range slices.Backward(m.open[partition]) {
		jobs += int64(len(m.open)) // each partition has its part of the limit
		bytes += int64(len(m.open)) * j.bytes
		tooMany := m.config.MaxJobs >= 0 && jobs > m.config.MaxJobs
		tooLarge := m.config.MaxBytes >= 0 && bytes > m.config.MaxBytes
		j.doubtful = j.doubtful || tooMany || tooLarge
	}
}

// noteReplaced marks the jobs that a newer one may have replaced. So drain still demands the newest job of each key, and
// each job that has run. A job whose lock has expired may never have been stored as delivered.
func (m *model) noteReplaced(partition int32) {
	if m.config.ReplaceMillis == 0 {
		return
	}
	hasNewer := map[string]bool{}
	for _, j := range slices.Backward(m.open[partition]) {
		hasRun := j.snoozed || j.failures > 0 && !j.lost
		j.doubtful = j.doubtful || hasNewer[j.key] && !hasRun
		hasNewer[j.key] = j.key != ""
	}
}

// fail ends an attempt that counts.
func (m *model) fail(j *job, at time.Time) {
	c := &m.config
	j.failures++
	j.lockedTo = time.Time{}
	backoff := float64(c.BackoffMillis)
	switch c.BackoffPolicy {
	case "linear":
		backoff *= float64(j.failures)
	case "exponential":
		backoff *= math.Exp2(float64(j.failures - 1))
	}
	j.due = at.Add(millis(int64(min(backoff, float64(c.MaxBackoffMillis)))) + slack)
	m.noteUsedUp(j)
}

func (m *model) noteUsedUp(j *job) {
	limit := int(m.config.DeliveryCountLimit)
	j.doubtful = j.doubtful || limit > 0 && j.failures >= limit
}

// mayHaveDied reports whether the lock of a job's last attempt may have ended, before advance is certain of that.
func (m *model) mayHaveDied(j *job, now time.Time) bool {
	limit := int(m.config.DeliveryCountLimit)
	return j.running() && limit > 0 && j.failures+1 >= limit && now.After(j.keptTo)
}

// reconfigure applies other settings.
func (m *model) reconfigure(config configs.ShareGroupConfig) {
	m.config = config
	for _, j := range m.jobs {
		m.noteUsedUp(j)
	}
	for partition := range m.open {
		m.noteReplaced(int32(partition))
	}
}

// capacity is how many more jobs the limits certainly allow.
type capacity struct {
	queue      int
	partitions []int
	key        func(key string) int
}

func (m *model) capacity(now time.Time) capacity {
	c := &m.config
	free := capacity{partitions: make([]int, len(m.open))}
	running, started := 0, 0
	runningOf, startedOf := map[string]int{}, map[string]int{}
	for partition, jobs := range m.open {
		free.partitions[partition] = int(c.MaxAcquired)
		for _, j := range jobs {
			if j.running() {
				running++
				runningOf[j.key]++
				free.partitions[partition]--
			}
		}
	}
	for _, s := range m.starts {
		if now.Sub(s.at) <= c.Rate.Per+slack {
			started++
		}
		if now.Sub(s.at) <= c.KeyRate.Per+slack {
			startedOf[s.key]++
		}
	}
	free.queue = min(left(int(c.Concurrency), running), left(int(c.Rate.Jobs), started))
	free.key = func(key string) int {
		if key == "" {
			return math.MaxInt
		}
		return min(left(int(c.KeyConcurrency), runningOf[key]), left(int(c.KeyRate.Jobs), startedOf[key]))
	}
	return free
}

// left returns what remains of a limit, where 0 means none.
func left(limit, used int) int {
	if limit <= 0 {
		return math.MaxInt
	}
	return max(limit-used, 0)
}

// eligible is what one partition could certainly deliver at one moment.
type eligible struct {
	jobs []*job // each of them, but perhaps not all together
	most int    // by the limits of the queue and the partition
	key  func(key string) int
}

// eligible returns the eligible jobs of each partition.
func (m *model) eligible(now time.Time) []eligible {
	m.advance(now)
	free := m.capacity(now)
	all := make([]eligible, len(m.open))
	for partition, jobs := range m.open {
		e := &all[partition]
		e.most = min(free.queue, free.partitions[partition])
		e.key = free.key
		if m.config.Paused || e.most <= 0 {
			continue
		}
		blocked := map[string]bool{}
		for _, j := range jobs {
			blocked[j.key] = blocked[j.key] || j.running()
		}
		for _, j := range jobs {
			inOrder := !m.config.OrderByKey || j.key == "" || !blocked[j.key]
			blocked[j.key] = true
			if inOrder && !j.running() && !j.doubtful && !now.Before(j.due) && free.key(j.key) > 0 {
				e.jobs = append(e.jobs, j)
			}
		}
	}
	return all
}

// isBehind reports whether a job may have lost its place among the jobs of its priority, or of its key in a fair queue.
func (j *job) isBehind() bool { return j.snoozed || j.failures >= 3 }

func (m *model) priorityOf(j *job) uint8 {
	if m.config.Priorities {
		return j.priority
	}
	return 0
}

func (m *model) hasLimits() bool {
	c := &m.config
	return c.Rate.Jobs > 0 || c.KeyRate.Jobs > 0 || c.Concurrency > 0 || c.KeyConcurrency > 0
}
