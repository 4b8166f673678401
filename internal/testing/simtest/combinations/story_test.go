//go:build ci

package combinations

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

var (
	anybody = queueapi.Caller{Principal: principal.Anonymous, Listener: "test"}
	queue   = queueapi.Queue{Topic: "jobs", Group: "jobs"}
)

var allOutcomes = []queueapi.Outcome{
	{Verdict: queueapi.Ack}, {Verdict: queueapi.Release}, {Verdict: queueapi.Snooze, Time: snoozeFor},
	{Verdict: queueapi.Return}, {Verdict: queueapi.Reject},
}

const longestDelay = 30 * time.Second

// workload is what producers and workers do.
type workload struct {
	partitions  int32
	deadLetters bool
	backlog     int     // jobs before the first take; the others trickle in
	keys        int     // how many different ones
	perKey      int     // how many jobs in a row have the same key
	keyless     float64 // the share of jobs without a key
	hot         float64 // the share of jobs with the key "hot"
	delayed     float64 // the share of jobs with a delay
	urgent      float64 // the share of jobs with a priority
	spread      bool    // a key's jobs go to all partitions
	batch       int     // records in each publish
	take        int     // the maximum of each take
	trouble     float64 // the share of jobs that are not acked
	abandoned   float64 // the share of takes whose worker never responds, if there is trouble
	work        time.Duration
	protocols   []string
}

func drawWorkload(rng *rand.Rand) workload {
	return workload{
		partitions:  pick[int32](rng, 1, 1, 3),
		deadLetters: pick(rng, true, false),
		backlog:     pick(rng, 0, 200, 1500),
		keys:        pick(rng, 3, 50, 100_000),
		perKey:      pick(rng, 1, 1, 3, 40),
		keyless:     pick(rng, 0, 0, 0.3),
		hot:         pick(rng, 0, 0.8),
		delayed:     pick(rng, 0, 0, 0.5),
		urgent:      pick(rng, 0, 0.01, 0.5),
		spread:      pick(rng, false, false, true),
		batch:       pick(rng, 2, 5, 100),
		take:        pick(rng, 1, 10, 100),
		trouble:     pick(rng, 0, 0.1, 0.4),
		abandoned:   0.03,
		work:        pick(rng, 0, 0, 200*time.Millisecond),
		protocols: pick(rng, []string{"HTTP"}, []string{"Kafka"}, []string{"AMQP"}, []string{"SQS FIFO"},
			[]string{"HTTP", "Kafka", "paced Kafka", "AMQP"}),
	}
}

// story runs one queue. One goroutine takes all steps, so the model knows the state between them. Only a take that
// waits overlaps with other steps.
type story struct {
	*simrig.Rig
	rng      *rand.Rand
	settings map[string]string
	load     workload
	model    model
	fairness fairness

	topicID      [16]byte
	holder       *queueapi.Holder
	clients      []*simtest.Client
	held         []*batch // that workers have yet to respond to
	abandoned    []*batch // whose locks may not have ended yet
	members      int      // how many Kafka members there have been
	published    int
	key          string // of the last job
	delivered    int
	lastWasShort bool // see checkFull
	began        time.Time
	steps        []string
}

// begin creates the queue.
func begin(r *simrig.Rig, rng *rand.Rand, settings map[string]string, load workload) *story {
	s := &story{Rig: r, rng: rng, settings: settings, load: load, began: time.Now()}
	s.model.open = make([][]*job, load.partitions)
	s.model.jobs = map[queueapi.Place]*job{}
	for !s.configure(queuewire.Spec{Configs: settings, Partitions: load.partitions, NoDeadLetters: !load.deadLetters}) {
		delete(settings, pick(rng, slices.Sorted(maps.Keys(settings))...))
	}
	r.T.Logf("%d nodes\nsettings: %v\nworkload: %+v", r.Nodes, settings, load)
	s.topicID = s.Node(1).Local().Image().Topic(queue.Topic).ID
	s.newHolder()
	return s
}

func (s *story) end() {
	for _, client := range s.clients {
		client.Close()
	}
}

func (s *story) newHolder() {
	service := s.Node(1).Queues()
	s.holder = service.NewHolder(service.Definitions().Queue(queue))
}

func (s *story) note(format string, args ...any) {
	s.steps = append(s.steps, fmt.Sprintf("%9.3fs  ", time.Since(s.began).Seconds())+fmt.Sprintf(format, args...))
}

// fail ends the story because a promise is broken.
func (s *story) fail(promise, format string, args ...any) {
	s.T.Helper()
	s.note(format, args...)
	s.T.Fatalf("%s: %s\nthe last steps:\n%s", promise, fmt.Sprintf(format, args...), strings.Join(s.steps[max(0, len(s.steps)-25):], "\n"))
}

// configure creates or changes the queue, and waits until all nodes follow. It returns false if the broker refuses the
// combination, such as a backoff above its maximum.
func (s *story) configure(spec queuewire.Spec) (accepted bool) {
	s.model.advance(time.Now().Add(slack)) // what happens meanwhile may follow the old settings
	spec.Queue = queue
	_, err := s.Node(1).Queues().Create(s.T.Context(), anybody, spec)
	if refusal, ok := errors.AsType[*queueapi.Error](err); ok && refusal.Kind == queueapi.Invalid {
		s.note("refused: %v", err)
		return false
	}
	s.Must(err)
	s.model.reconfigure(s.Node(1).Queues().Config(queue))
	s.Pass(3 * time.Second) // permits of the old limits lapse
	s.fairness.reset()
	return true
}

// drawMessage returns the next job to publish.
func (s *story) drawMessage() (queueapi.Message, *job) {
	w, rng := &s.load, s.rng
	if s.published%w.perKey == 0 {
		s.key = fmt.Sprint("key", rng.IntN(w.keys))
	}
	s.published++
	j := &job{key: s.key, bytes: 100, published: time.Now()}
	switch {
	case rng.Float64() < w.keyless:
		j.key = ""
	case rng.Float64() < w.hot:
		j.key = "hot"
	}
	m := queueapi.Message{Value: make([]byte, j.bytes), ID: fmt.Append(nil, s.published)}
	if j.key != "" {
		m.Key = []byte(j.key)
	}
	if rng.Float64() < w.delayed {
		m.Delay = pick(rng, time.Second, 3*time.Second, longestDelay)
	}
	if rng.Float64() < w.urgent {
		j.priority = pick[uint8](rng, 1, 255)
		m.Priority = j.priority
	}
	if w.trouble > 0 && rng.IntN(100) == 0 {
		j.ttl = 5 * time.Second
		m.TTL = &j.ttl
	}
	if w.trouble > 0 && rng.IntN(100) == 0 {
		m.ID = []byte("duplicate")
		j.doubtful = true
	}
	if w.spread {
		m.Partition = new(rng.Int32N(w.partitions))
	}
	return m, j
}

func (s *story) publish(count int) {
	s.note("publish %d jobs", count)
	for ; count > 0; count -= s.load.batch {
		messages := make([]queueapi.Message, min(count, s.load.batch))
		jobs := make([]*job, len(messages))
		for i := range messages {
			messages[i], jobs[i] = s.drawMessage()
		}
		results, err := s.Node(1+s.rng.Int32N(s.Nodes)).Queues().Publish(s.T.Context(), anybody, queue.Topic, messages)
		s.Must(err)
		for i, r := range results {
			full := r.Err != nil && (s.model.config.MaxJobs >= 0 || s.model.config.MaxBytes >= 0)
			if full || r.Duplicate {
				continue
			}
			s.Must(r.Err)
			jobs[i].Place = queueapi.Place{Partition: r.Partition, Offset: r.Offset}
			if messages[i].Delay > 0 {
				jobs[i].due = time.Now().Add(messages[i].Delay + slack)
			}
			s.model.add(jobs[i])
		}
	}
}

// take lets a worker ask for jobs. While it waits, meanwhile is called now and then, unless it is nil.
func (s *story) take(wait time.Duration, meanwhile func()) {
	b, send := s.drawTake(wait)
	before := s.model.eligible(time.Now())
	s.noteWaiting(before)
	anyIn := func(all []eligible) bool {
		return slices.ContainsFunc(b.partitions, func(partition int32) bool { return len(all[partition].jobs) > 0 })
	}
	done := make(chan error, 1)
	began := time.Now()
	go func() { done <- send(b) }()
	idleSince, stalled := began, false
	for {
		select {
		case err := <-done:
			s.Must(err)
			s.note("%s take at node %d gets %d jobs after %v: %.200s", b.protocol, b.node, len(b.places), time.Since(began), fmt.Sprint(b.places))
			if stalled {
				s.fail("progress", "a worker has waited for more than %v while jobs were eligible", deliverWithin)
			}
			s.received(b, before, time.Since(began) < 100*time.Millisecond)
			return
		case <-time.After(200 * time.Millisecond):
		}
		if !anyIn(s.model.eligible(time.Now())) {
			idleSince = time.Now()
		}
		stalled = stalled || time.Since(idleSince) > deliverWithin+200*time.Millisecond
		if meanwhile != nil && b.protocol != "AMQP" && s.rng.IntN(5) == 0 { // one goroutine may use the holder
			meanwhile()
		}
	}
}

// received checks a take, and notes its jobs. prompt says that nothing has changed since the jobs before were eligible.
func (s *story) received(b *batch, before []eligible, prompt bool) {
	m, now := &s.model, time.Now()
	for _, at := range b.places {
		j := m.jobs[at]
		if j == nil || j.finished {
			s.fail("safety", "%v is delivered, but is finished or a duplicate", at)
		}
		b.jobs = append(b.jobs, j)
	}
	s.checkKeyOrder(b)
	s.checkFairness(b)
	for partition, e := range before {
		taken := slices.DeleteFunc(slices.Clone(b.jobs), func(j *job) bool { return j.Partition != int32(partition) })
		shared := len(before) > 1 && m.hasLimits() // another partition may have the permits for a moment
		if len(taken) == 0 || !prompt || shared {
			continue
		}
		others := passedOver(e, taken)
		s.checkFull(b, e, taken, others)
		if !b.sameKey || !m.config.OrderByKey { // otherwise later jobs of a key come with the first one
			s.checkChoice(taken, others)
		}
	}
	for _, j := range b.jobs {
		if j.running() { // its lock has ended, a little before the model is certain of that
			j.lost = true
			m.fail(j, now)
		}
		j.keptTo = now.Add(b.lock - slack)
		j.lockedTo = now.Add(b.lock + slack)
		if b.paced { // such a member may have to work through the jobs of each node
			j.lockedTo = now.Add(b.lock*time.Duration(s.Nodes) + slack)
		}
		m.starts = append(m.starts, start{j.key, now})
	}
	allowed := b.lock
	if m.config.MaxRunningMillis > 0 {
		allowed = min(allowed, millis(m.config.MaxRunningMillis))
	}
	b.until = now.Add(allowed / 2)
	s.delivered += len(b.jobs)
	if len(b.jobs) > 0 {
		s.held = append(s.held, b)
	}
}

// respond lets the worker with the oldest batch respond, unless that is too late.
func (s *story) respond(trouble float64) {
	if len(s.held) == 0 {
		return
	}
	b := s.held[0]
	s.held = s.held[1:]
	if time.Now().After(b.until) || trouble > 0 && s.rng.Float64() < s.load.abandoned {
		s.note("a worker abandons %.100s", fmt.Sprint(b.places))
		s.abandoned = append(s.abandoned, b)
		return
	}
	outcomes := make([]queueapi.Outcome, len(b.jobs))
	var others []string
	for i, j := range b.jobs {
		outcomes[i] = allOutcomes[0]
		// A worker that gets several jobs of a key stops at the first one that it does not finish.
		afterFailure := b.sameKey && i > 0 && b.jobs[i-1].key == j.key && outcomes[i-1].Verdict != queueapi.Ack
		if afterFailure {
			outcomes[i] = queueapi.Outcome{Verdict: queueapi.Return}
		} else if s.rng.Float64() < trouble {
			outcomes[i] = allOutcomes[pick(s.rng, 1, 1, 2, 2, 3, 4)]
			others = append(others, fmt.Sprint(j.Place, outcomes[i].Verdict))
		}
	}
	s.Must(b.respond(outcomes))
	s.note("a worker responds to %d jobs; the verdicts other than ack are %.200s", len(outcomes), fmt.Sprint(others))
	for i, j := range b.jobs {
		j.lockedTo = time.Time{}
		switch outcomes[i].Verdict {
		case queueapi.Ack, queueapi.Reject:
			j.finished = true
		case queueapi.Release:
			s.model.fail(j, time.Now())
		case queueapi.Snooze:
			j.snoozed = true
			j.due = time.Now().Add(snoozeFor + slack)
		}
	}
}

// operate is one action of an operator.
func (s *story) operate() {
	for len(s.held) > 0 {
		s.respond(s.load.trouble)
	}
	switch s.rng.IntN(8) {
	case 0:
		s.purge()
	case 1:
		s.restart()
	default:
		changed := pick(s.rng, setting.All...)
		if s.model.config.Paused {
			changed = setting.Of(setting.Paused)
		}
		s.toggle(changed)
	}
}

// toggle gives a setting its default again, or a random value if it has the default.
func (s *story) toggle(changed setting.Setting) {
	name := changed.Config
	if _, set := s.settings[name]; set {
		s.note("unset %s", name)
		if s.configure(queuewire.Spec{Unset: []string{name}}) {
			delete(s.settings, name)
		}
	} else if value := drawValue(s.rng, changed); value != "" {
		s.note("set %s=%s", name, value)
		if s.configure(queuewire.Spec{Configs: map[string]string{name: value}}) {
			s.settings[name] = value
		}
	}
}

func (s *story) purge() {
	s.note("purge")
	s.model.advance(time.Now())
	_, err := s.Node(1).Queues().Purge(s.T.Context(), anybody, queue)
	s.Must(err)
	for _, j := range s.model.jobs {
		j.doubtful = true
		j.finished = j.finished || !j.running()
	}
}

func (s *story) restart() {
	node := s.Node(1 + s.rng.Int32N(s.Nodes))
	s.note("restart node %d", node.ID)
	s.Must(node.Stop())
	s.Mend()
	s.newHolder()
	_, err := s.Node(1).Queues().Count(s.T.Context(), anybody, queue)
	s.Must(err)
	s.Pass(45 * time.Second) // locks last longer after a change of the leader, and so do the permits of the old one
	for _, j := range s.model.jobs {
		if j.running() {
			j.lockedTo = time.Now()
		}
	}
	s.fairness.reset()
}

// run takes that many random steps.
func (s *story) run(steps int) {
	trickle := func() { s.publish(1 + s.rng.IntN(20)) }
	respond := func() { s.respond(s.load.trouble) }
	s.publish(s.load.backlog)
	for range steps {
		switch n := s.rng.IntN(100); {
		case n < 3:
			s.operate()
		case n < 6:
			s.Pass(pick(s.rng, time.Second, 4*time.Second))
		case n < 16:
			trickle()
		case n < 26: // another worker, while the first one keeps its jobs
			s.take(2*deliverWithin, pick(s.rng, trickle, respond))
		default:
			respond()
			s.take(2*deliverWithin, pick(s.rng, nil, trickle, respond))
			s.Pass(s.load.work)
		}
	}
}

// drain checks that no job is left behind once nothing holds jobs up.
func (s *story) drain() {
	s.note("drain")
	s.configure(queuewire.Spec{
		Configs: map[string]string{setting.Paused: "false"},
		Unset:   []string{setting.Rate, setting.KeyRate, setting.Concurrency, setting.KeyConcurrency, setting.MaxLocks, setting.MaxRunningTime},
	})
	s.held = nil
	s.load.take = queueapi.MaxBatch
	s.load.protocols = []string{"SQS FIFO"} // the fastest way through a hot key
	ctx, cancel := context.WithTimeout(s.T.Context(), 2*time.Hour)
	defer cancel()
	for _, j := range s.model.jobs {
		for !j.finished && !j.doubtful {
			if ctx.Err() != nil {
				s.fail("progress", "%v is never delivered", j)
			}
			s.take(20*time.Second, nil)
			s.respond(0)
		}
	}
}

// eachSeed runs a subtest for each of some seeds.
func eachSeed(t *testing.T, first uint64, seeds int, test func(t *testing.T, seed uint64)) {
	for seed := first; seed < first+uint64(seeds); seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { test(t, seed) })
	}
}
