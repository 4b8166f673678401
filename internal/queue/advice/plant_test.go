package advice

import (
	"container/heap"
	"math"
	"math/rand/v2"
	"time"
)

// epoch is when simulations begin.
var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// plant is a queue with consumers, in virtual time. Times are seconds since its start.
type plant struct {
	random    *rand.Rand
	now       float64
	next      float64 // when the next record comes
	rate      func(at float64) float64
	work      float64 // seconds that a record takes on average
	atOnce    int     // records that a consumer works on at a time
	failures  float64 // the share of deliveries that fail
	pause     float64 // seconds from one record to the next
	consumers int

	waiting []float64 // when each record came
	running jobs
	free    []int // a consumer for each record that it could take
	has     []int // records that each consumer works on

	longest float64 // that a record has waited
	count   LeaderReading
	end     int64
}

type job struct {
	ends, began, came float64
	consumer          int
	rests             bool // it is the pause after a record
}

type jobs []job

func (j jobs) Len() int           { return len(j) }
func (j jobs) Less(a, b int) bool { return j[a].ends < j[b].ends }
func (j jobs) Swap(a, b int)      { j[a], j[b] = j[b], j[a] }
func (j *jobs) Push(x any)        { *j = append(*j, x.(job)) }
func (j *jobs) Pop() any {
	last := (*j)[len(*j)-1]
	*j = (*j)[:len(*j)-1]
	return last
}

func newPlant(seed uint64, work float64, atOnce int, rate func(float64) float64) *plant {
	p := &plant{random: rand.New(rand.NewPCG(seed, 1)), rate: rate, work: work, atOnce: atOnce}
	p.schedule()
	return p
}

// scale changes how many consumers there are. Those that end finish their records.
func (p *plant) scale(n int) {
	for c := p.consumers; c < n; c++ {
		if c == len(p.has) {
			p.has = append(p.has, 0)
		}
		for range p.atOnce - p.has[c] {
			p.free = append(p.free, c)
		}
	}
	p.consumers = n
	kept := p.free[:0]
	for _, c := range p.free {
		if c < n {
			kept = append(kept, c)
		}
	}
	p.free = kept
	p.start()
}

// publish adds many records at once.
func (p *plant) publish(records int) {
	for range records {
		p.waiting = append(p.waiting, p.now)
	}
	p.end += int64(records)
	p.start()
}

// schedule finds out when the next record comes.
func (p *plant) schedule() {
	rate := p.rate(p.now)
	if p.next = p.now + 1; rate > 0 {
		p.next = p.now + p.random.ExpFloat64()/rate
	}
}

// start gives records to consumers that have time.
func (p *plant) start() {
	for len(p.free) > 0 && len(p.waiting) > 0 {
		i := p.random.IntN(len(p.free))
		c := p.free[i]
		p.free[i] = p.free[len(p.free)-1]
		p.free = p.free[:len(p.free)-1]
		came := p.waiting[0]
		p.waiting = p.waiting[1:]
		p.longest = max(p.longest, p.now-came)
		p.has[c]++
		heap.Push(&p.running, job{ends: p.now + p.work*(0.5+p.random.Float64()), began: p.now, came: came, consumer: c})
	}
}

// run lets time pass.
func (p *plant) run(until float64) {
	for {
		if len(p.running) > 0 && p.running[0].ends <= min(p.next, until) {
			j := heap.Pop(&p.running).(job)
			p.now = j.ends
			p.finish(&j)
			continue
		}
		if p.next > until {
			p.now = until
			return
		}
		p.now = p.next
		if p.rate(p.now) > 0 {
			p.publish(1)
		}
		p.schedule()
	}
}

func (p *plant) finish(j *job) {
	if j.rests {
		p.release(j.consumer)
		return
	}
	p.count.Work.Add(1, seconds(p.now-j.began))
	p.count.Ended++
	if p.random.Float64() < p.failures {
		p.count.Failed++
		p.waiting = append(p.waiting, j.came)
	} else {
		p.count.Done++
	}
	p.has[j.consumer]--
	if p.pause > 0 {
		heap.Push(&p.running, job{ends: p.now + p.pause, consumer: j.consumer, rests: true})
		return
	}
	p.release(j.consumer)
}

func (p *plant) release(consumer int) {
	if consumer < p.consumers {
		p.free = append(p.free, consumer)
	}
	p.start()
}

// read is what brokers would tell.
func (p *plant) read() *Reading {
	l := p.count
	l.Served = l.Work.served()
	l.Ready = int64(len(p.waiting))
	oldest := p.now
	if len(p.waiting) > 0 {
		oldest = p.waiting[0]
	}
	for _, j := range p.running {
		if !j.rests {
			oldest = min(oldest, j.came)
			l.Locked++
			l.Serving.Jobs++
			l.Serving.Seconds += p.now - j.began
		}
	}
	if l.Ready+l.Locked > 0 {
		l.Oldest = epoch.Add(seconds(oldest))
	}
	for c, n := range p.has {
		if n > 0 {
			l.Busy = append(l.Busy, uint64(c))
		}
	}
	return &Reading{
		At: epoch.Add(seconds(p.now)), Consumers: p.consumers, Leaders: []LeaderReading{l},
		Partitions: []PartitionReading{{Topic: "jobs", End: p.end, Committed: -1, Lag: -1}},
	}
}

// least returns the lowest number of consumers that can do what comes, and a backlog in
// time.
func least(rate, work float64, atOnce, backlog int) int {
	return int((rate+float64(backlog)/DefaultDrain.Seconds())*work/float64(atOnce)) + 1
}

// constant is a rate that does not change.
func constant(rate float64) func(float64) float64 { return func(float64) float64 { return rate } }

// daily is a rate with a peak at noon and a low at midnight.
func daily(low, high float64) func(float64) float64 {
	return func(at float64) float64 {
		return low + (high-low)*(1-math.Cos(at/86400*2*math.Pi))/2
	}
}
