//go:build processes && unix

package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// clusterKills returns the number of faults in a test of a cluster of processes, which take some three
// seconds each. The seed says when they come, whom they hit, and what clients do. few is the number in the
// quick tier. If that is zero, the test begins with the ci tier, with one fault. It calls takeTurn.
func clusterKills(t *testing.T, few int) (kills int, seed uint64) {
	t.Helper()
	if few == 0 {
		longtest.FromCI(t, "it runs a cluster under load and faults")
	}
	takeTurn(t)
	return longtest.Count(t, few, max(few, 1), 20), longtest.Seed(t)
}

// TestKilledNodesLoseNothing kills and stops the nodes of a cluster again and
// again, one or all, while many clients write, read, list, trim, create and
// delete, and checks the history that they saw.
func TestKilledNodesLoseNothing(t *testing.T) {
	t.Parallel()
	kills, seed := clusterKills(t, 3)
	f := newFleet(t, 3, "--set", "log.retention.check.interval.ms=100")
	f.secure()
	f.start()
	l := newLoad(t, f.target(), seed, plainTopic, rollsTopic, relaxedTopic, trimmedTopic, pulseTopic)
	l.pace = 5
	l.begin()
	for _, rack := range f.racks() {
		l.client(l.follow([]kgo.Opt{kgo.Rack(rack)}, plainTopic))
	}
	c := newChaos(f, seed)
	c.pulse = l.newPulse()
	for range kills {
		c.fault()
	}
	f.awaitInSync()
	l.end()
	l.readReplicas(f)
	t.Logf("figures: %s", c)
	l.check()
	f.checkComplaints()
}

// readReplicas reads everything once more from the replicas of each node, where
// they are not asked to lead.
func (l *load) readReplicas(f *fleet) {
	l.t.Helper()
	f.awaitInSync()
	for _, rack := range f.racks() {
		for _, topic := range l.topics {
			if err := l.readFinally(l.life, topic, topic, kgo.Rack(rack)); err != nil {
				l.t.Errorf("final reading in %s: %v", rack, err)
			}
		}
	}
}

// chaos does harm to a fleet.
type chaos struct {
	fleet     *fleet
	client    *kgo.Client
	random    *rand.Rand
	pulse     *pulse       // nil: nobody measures
	topics    []chaosTopic // whose leaders are hit
	wiring    wiring       // nil: the network is left alone
	kinds     []faultKind
	calm      bool // all was well before the present fault
	impatient bool // faults come without waiting until all is well
	done      map[string]int
	killed    int // processes
}

// faultKind is a way to do harm. It leaves all nodes running, though perhaps not
// serving yet. Some come up several times, since more can happen there.
type faultKind struct {
	name string
	do   func(c *chaos)
}

// chaosTopic has so many partitions.
type chaosTopic struct {
	name       string
	partitions int32
}

func newChaos(f *fleet, seed uint64) *chaos {
	c := &chaos{
		fleet: f, client: f.client(), random: rand.New(rand.NewPCG(seed, 0)),
		topics: []chaosTopic{{pulseTopic, 1}}, done: map[string]int{},
	}
	c.kinds = []faultKind{
		{"leader killed", (*chaos).killLeader}, {"leader killed", (*chaos).killLeader}, {"leader killed", (*chaos).killLeader},
		{"leader stopped", (*chaos).stopLeader}, {"leader stopped", (*chaos).stopLeader},
		{"leader terminated", (*chaos).terminateLeader},
		{"node killed", (*chaos).killAny}, {"node killed", (*chaos).killAny},
		{"node stopped", (*chaos).stopAny},
		{"majority killed", (*chaos).killMajority},
		{"all killed", (*chaos).killAll}, {"all killed", (*chaos).killAll},
		{"all stopped", (*chaos).stopAll},
		{"one killed as another starts", (*chaos).killInTurn},
		{"killed as it starts", (*chaos).killAtStart},
	}
	return c
}

// String counts what was done.
func (c *chaos) String() string {
	var parts []string
	for name, n := range c.done {
		parts = append(parts, fmt.Sprintf("%s %d", name, n))
	}
	slices.Sort(parts)
	text := fmt.Sprintf("%d processes killed; %s", c.killed, strings.Join(parts, ", "))
	if c.pulse != nil {
		text += fmt.Sprintf("; time without an acknowledgement: %s", c.pulse)
	}
	return text
}

// fault does one of the kinds of harm. Mostly it waits first until all is well.
func (c *chaos) fault() {
	c.fleet.t.Helper()
	if c.calm = c.random.IntN(3) > 0 && !c.impatient; c.calm {
		c.fleet.awaitInSync()
	}
	c.fleet.wait(c.upTo(time.Second))
	k := c.kinds[c.random.IntN(len(c.kinds))]
	c.done[k.name]++
	c.fleet.t.Logf("fault: %s", k.name)
	k.do(c)
}

// measure notes how long a fault kept the pulse.
func (c *chaos) measure(what string, harm func()) {
	if c.pulse == nil {
		harm()
		return
	}
	if !c.calm {
		what += " while others recover"
	}
	c.pulse.measure(what, harm)
}

// pause waits for some time.
func (c *chaos) pause(atMost time.Duration) { pause(c.fleet.t.Context(), c.upTo(atMost)) }

func (c *chaos) upTo(d time.Duration) time.Duration {
	return time.Duration(c.random.Int64N(int64(d)))
}

// leader is who leads one of the partitions.
func (c *chaos) leader() int32 {
	topic := c.topics[c.random.IntN(len(c.topics))]
	partition := c.random.Int32N(topic.partitions)
	for began := time.Now(); time.Since(began) < readyWithin; c.fleet.wait(10 * time.Millisecond) {
		if id := c.fleet.leaderOf(c.client, topic.name, partition); id > 0 {
			return id
		}
	}
	c.fleet.t.Fatal("no node leads")
	return 0
}

func (c *chaos) any() int32 { return c.all()[c.random.IntN(len(c.all()))] }

func (c *chaos) kill(ids ...int32) {
	for _, id := range ids {
		c.fleet.node(id).signal(syscall.SIGKILL)
		c.killed++
	}
	for _, id := range ids {
		c.fleet.node(id).Kill()
	}
}

// restart starts nodes again after a while, which may be none.
func (c *chaos) restart(within time.Duration, ids ...int32) {
	if c.random.IntN(3) > 0 {
		c.pause(within)
	}
	for _, id := range ids {
		c.fleet.node(id).launch()
	}
}

func (c *chaos) killLeader() {
	id := c.leader()
	c.measure("leader killed", func() { c.kill(id) })
	c.restart(4*time.Second, id)
}

func (c *chaos) killAny() {
	id := c.any()
	c.kill(id)
	c.restart(4*time.Second, id)
}

func (c *chaos) stopLeader() {
	s := c.fleet.node(c.leader())
	c.measure("leader stopped", func() { s.signal(syscall.SIGSTOP) })
	c.pause(2 * time.Second)
	s.signal(syscall.SIGCONT)
}

func (c *chaos) stopAny() {
	s := c.fleet.node(c.any())
	s.signal(syscall.SIGSTOP)
	c.pause(3 * time.Second)
	s.signal(syscall.SIGCONT)
}

func (c *chaos) terminateLeader() {
	id := c.leader()
	c.measure("leader terminated", func() { c.fleet.node(id).terminate() })
	c.restart(2*time.Second, id)
}

func (c *chaos) killMajority() {
	spared := c.any()
	ids := slices.DeleteFunc(c.all(), func(id int32) bool { return id == spared })
	c.kill(ids...)
	c.restart(2*time.Second, ids...)
}

func (c *chaos) all() []int32 { return c.fleet.members() }

func (c *chaos) killAll() {
	c.kill(c.all()...)
	c.restart(time.Second, c.all()...)
}

func (c *chaos) stopAll() {
	for _, id := range c.all() {
		c.fleet.node(id).signal(syscall.SIGSTOP)
	}
	c.pause(2 * time.Second)
	for _, id := range c.all() {
		c.fleet.node(id).signal(syscall.SIGCONT)
		c.pause(300 * time.Millisecond)
	}
}

// killInTurn kills each node just after another was started again.
func (c *chaos) killInTurn() {
	for _, i := range c.random.Perm(len(c.all())) {
		id := c.all()[i]
		c.kill(id)
		c.restart(time.Second, id)
		c.pause(time.Second)
	}
}

func (c *chaos) killAtStart() {
	id := c.any()
	for range 1 + c.random.IntN(3) {
		c.kill(id)
		c.fleet.node(id).launch()
		c.pause(400 * time.Millisecond)
	}
}
