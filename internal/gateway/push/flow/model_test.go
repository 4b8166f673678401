package flow

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/sorted"
)

const (
	// takeTime is what a take costs in the model, as a sync does.
	takeTime      = time.Millisecond
	maxDeliveries = 5
	lookSize      = 100
)

// job is a job of the model. Handlers know whether it is bad, and the Flow does not.
type job struct {
	Job
	bad              bool
	place            int64 // in the queue
	published        time.Duration
	notBefore        time.Duration // by Retry-After
	deliveries       int
	delayed, blocked bool
}

// answer is what a handler does with a request.
type answer struct {
	kind             Kind
	took, retryAfter time.Duration
}

type handler func(m *model, j *job) answer

// model is a queue with a worker and an endpoint, in virtual time.
type model struct {
	flow    *Flow
	handle  handler
	ordered bool
	spacing time.Duration // between two jobs at the queue's rate; 0: it has none
	random  *rand.Rand

	now      time.Duration
	events   sorted.MapField[time.Duration, []func()]
	ready    sorted.MapField[int64, *job]
	byKey    map[uint64][]*job // with ordered: the unfinished jobs
	places   int64
	lap      []*job // those that have gone behind the jobs up to lapEnd
	lapEnd   int64
	nextTake time.Duration
	open     int

	requests, skips, done, doneBad, dead, counted int
	countedGood, deadGood, tooEarly, mostOpen     int
	lastDone, longestWait                         time.Duration
}

func newModel(most int, handle handler) *model {
	m := &model{handle: handle, random: rand.New(rand.NewPCG(1, 2)), byKey: map[uint64][]*job{}}
	m.flow = New(m.clock(), Config{Slots: most, Grace: time.Hour})
	return m
}

func (m *model) clock() time.Time { return time.Unix(1e9, 0).Add(m.now) }

func (m *model) after(d time.Duration, do func()) {
	others, _ := sorted.Map(&m.events).Get(m.now + d)
	sorted.Map(&m.events).Set(m.now+d, append(others, do))
}

func (m *model) publish(count int, key uint64, bad bool) {
	for range count {
		m.places++
		j := &job{Job: Job{Place: Place{Offset: m.places}, Key: key, Published: m.clock()}, bad: bad, place: m.places, published: m.now}
		if m.ordered && key != 0 {
			m.byKey[key] = append(m.byKey[key], j)
		}
		if len(m.byKey[key]) <= 1 {
			sorted.Map(&m.ready).Set(j.place, j)
		}
	}
}

// run lets so much time pass.
func (m *model) run(d time.Duration) *model {
	for end := m.now + d; m.now < end; {
		next := min(m.take(), end)
		at, due, some := sorted.Map(&m.events).Min()
		if !some || at > next {
			m.now = next
			continue
		}
		m.now = at
		sorted.Map(&m.events).Delete(at)
		for _, do := range due {
			do()
		}
	}
	return m
}

// take takes jobs if it may, and returns when to try again.
func (m *model) take() time.Duration {
	if m.now < m.nextTake {
		return m.nextTake
	}
	m.advanceLap()
	room, look, after := m.flow.Room(m.clock())
	if room == 0 && !look || sorted.Map(&m.ready).Len() == 0 {
		return m.now + after
	}
	m.nextTake = m.now
	if look {
		room = m.look(lookSize)
		m.nextTake += takeTime
	}
	if room == 0 {
		return m.nextTake
	}
	if m.spacing > 0 {
		room = 1
	}
	jobs, taken := m.next(room)
	for i, c := range m.flow.Choose(m.clock(), taken) {
		if c.Request != nil {
			m.post(jobs[i], c.Request)
		} else {
			m.skips++
			m.putBack(jobs[i], c.Wait)
		}
	}
	m.nextTake = max(m.nextTake+takeTime, m.now+m.spacing)
	return m.nextTake
}

func (m *model) next(most int) (jobs []*job, taken []Job) {
	for len(jobs) < most && sorted.Map(&m.ready).Len() > 0 {
		_, j, _ := sorted.Map(&m.ready).PopMin()
		jobs = append(jobs, j)
		taken = append(taken, j.Job)
	}
	return jobs, taken
}

func (m *model) look(most int) (take int) {
	jobs, seen := m.next(most)
	waits, take := m.flow.Look(m.clock(), seen)
	for i, w := range waits {
		if w.Delay == 0 {
			sorted.Map(&m.ready).Set(jobs[i].place, jobs[i])
		} else {
			m.skips++
			m.putBack(jobs[i], w)
		}
	}
	return take
}

// putBack follows share/behind.go: a job that goes behind is blocked until no job is ready that was in the queue
// when the lap began. Then it has its old place again.
func (m *model) putBack(j *job, w Wait) {
	j.delayed = true
	if w.Behind && !m.ordered {
		if len(m.lap) == 0 {
			m.lapEnd = m.places
		}
		j.blocked = true
		m.lap = append(m.lap, j)
	}
	m.after(w.Delay, func() {
		j.delayed = false
		m.offer(j)
	})
}

func (m *model) offer(j *job) {
	if !j.delayed && !j.blocked {
		sorted.Map(&m.ready).Set(j.place, j)
	}
}

func (m *model) advanceLap() {
	if first, _, some := sorted.Map(&m.ready).Min(); some && first <= m.lapEnd {
		return
	}
	for _, j := range m.lap {
		j.blocked = false
		m.offer(j)
	}
	m.lap = nil
}

func (m *model) post(j *job, r *Request) {
	f := m.flow // a test may replace it, as a restart does
	m.requests++
	m.open++
	m.mostOpen = max(m.mostOpen, m.open)
	if m.now < j.notBefore {
		m.tooEarly++
	}
	a := m.handle(m, j)
	m.after(a.took*9/10+time.Duration(m.random.Int64N(int64(a.took/5))), func() {
		m.open--
		j.notBefore = m.now + a.retryAfter
		switch w, counts := f.End(m.clock(), r, a.kind, a.retryAfter); {
		case a.kind == Succeeded:
			m.succeed(j)
		case counts || a.kind == Answered:
			m.nack(j, a.retryAfter)
		default:
			m.putBack(j, w)
		}
	})
}

func (m *model) succeed(j *job) {
	if j.bad {
		m.doneBad++
	} else {
		m.done++
		m.lastDone = m.now
		m.longestWait = max(m.longestWait, m.now-j.published)
	}
	m.finish(j)
}

func (m *model) nack(j *job, retryAfter time.Duration) {
	m.counted++
	if !j.bad {
		m.countedGood++
	}
	j.deliveries++
	if j.deliveries < maxDeliveries {
		m.putBack(j, Wait{Delay: cmp.Or(retryAfter, time.Second<<(j.deliveries-1)), Behind: j.deliveries >= 3})
		return
	}
	m.dead++
	if !j.bad {
		m.deadGood++
	}
	m.finish(j)
}

func (m *model) finish(j *job) {
	line := m.byKey[j.Key]
	if len(line) == 0 {
		return
	}
	line = slices.Delete(line, 0, 1)
	m.byKey[j.Key] = line
	if len(line) > 0 {
		sorted.Map(&m.ready).Set(line[0].place, line[0])
	}
}

// The handlers. A refusal is quick, as it is at a proxy or a rate limiter.

const quick = 2 * time.Millisecond

func always(kind Kind, took time.Duration) handler {
	return func(*model, *job) answer { return answer{kind: kind, took: took} }
}

func works(took time.Duration) handler { return always(Succeeded, took) }

func byJob(bad, good handler) handler {
	return func(m *model, j *job) answer {
		if j.bad {
			return bad(m, j)
		}
		return good(m, j)
	}
}

// forEachKey gives each key a handler of its own.
func forEachKey(newHandler func() handler) handler {
	handlers := map[uint64]handler{}
	return func(m *model, j *job) answer {
		if handlers[j.Key] == nil {
			handlers[j.Key] = newHandler()
		}
		return handlers[j.Key](m, j)
	}
}

func during(from, to time.Duration, then, otherwise handler) handler {
	return func(m *model, j *job) answer {
		if m.now >= from && m.now < to {
			return then(m, j)
		}
		return otherwise(m, j)
	}
}

// bucket allows one request in each interval, and saves up to burst of them.
func bucket(interval time.Duration, burst int, kind Kind, next handler) handler {
	emptyAt := -time.Hour
	return func(m *model, j *job) answer {
		emptyAt = max(emptyAt, m.now-time.Duration(burst)*interval)
		if m.now-emptyAt < interval {
			return answer{kind: kind, took: quick}
		}
		emptyAt += interval
		return next(m, j)
	}
}

// window allows so many requests in each period, and says when the next one begins.
func window(period time.Duration, requests int, kind Kind, next handler) handler {
	used := map[time.Duration]int{}
	return func(m *model, j *job) answer {
		used[m.now/period]++
		if used[m.now/period] > requests {
			return answer{kind: kind, took: quick, retryAfter: period - m.now%period}
		}
		return next(m, j)
	}
}

// threads works on so many requests at a time.
func threads(most int, kind Kind, took time.Duration) handler {
	busy := 0
	return func(m *model, _ *job) answer {
		if busy == most {
			return answer{kind: kind, took: quick}
		}
		busy++
		m.after(took*9/10, func() { busy-- })
		return answer{kind: Succeeded, took: took}
	}
}
