//go:build processes && unix

package main

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/alerttest"
	"github.com/fanfold/fanfold/internal/testing/libload"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

const (
	// soakStall is how long any activity may make no progress, faults included.
	soakStall = time.Minute

	// soakRetention is how long topics keep their records. Readers must keep up with that.
	soakRetention = 2 * time.Minute

	// growthNeeds is the shortest run whose growth is judged. Some things stay for up to ten minutes
	// whatever the settings are, such as the ids of a FIFO queue, and advice for a group that is empty.
	growthNeeds = 20 * time.Minute

	// soakExtra is the time that go test must allow for the start, the end, and the checks.
	soakExtra = 5 * time.Minute

	// survivor is the node that is left alone after the first two faults. A process that is restarted
	// shows no leak.
	survivor = 1
)

var soakLength = flag.Duration("soak", time.Hour, "how long TestSoak runs")

// soakSettings shorten what would outlast the run, so that the cluster is in a steady state after
// some minutes.
var soakSettings = []string{
	fmt.Sprint("log.retention.ms=", soakRetention.Milliseconds()), "log.roll.ms=20000", "log.roll.jitter.ms=10000",
	"log.retention.check.interval.ms=5000", "log.segment.delete.delay.ms=5000", "log.cleaner.delete.retention.ms=60000",
	"producer.id.expiration.ms=120000",
	"transactional.id.expiration.ms=120000", "transaction.remove.expired.transaction.cleanup.interval.ms=10000",
	"offsets.retention.minutes=2", "offsets.retention.check.interval.ms=10000",
	fmt.Sprint("group.share.session.timeout.ms=", soakSession.Milliseconds()), "group.share.heartbeat.interval.ms=1000",
	"push.allowed.hosts=127.0.0.1", "sns.http.allowed.hosts=127.0.0.1",
}

// TestSoak runs three secured nodes for an hour, under a steady load of all four protocols, with the Go library,
// tasks and their results, a push queue, SNS, schedules, backups and a tiered topic. Nodes are restarted, killed and silent, leaders and coordinators move, and topics get more
// partitions. Nothing may be lost, everything must make progress all the time, nothing may grow in the second half,
// and the cluster must be silent between the faults. bench/README.md describes it.
func TestSoak(t *testing.T) {
	longtest.OnlyLong(t, "it takes an hour")
	alerttest.Require(t)
	length := *soakLength
	if end, limited := t.Deadline(); limited && time.Until(end) < length+soakExtra {
		t.Fatalf("go test would end this run before it is done: add -timeout %v", length+2*soakExtra)
	}
	s := newSoak(t, longtest.Seed(t))
	logs, queues := s.beginLogs(), s.beginQueues()
	library := s.beginLibrary()
	s.beginTasks()
	webhooks := s.beginWebhooks()
	archive, schedules := s.beginArchive(), s.beginSchedules()
	backups := s.beginBackups(min(length/8, 2*time.Minute), archive, schedules)
	s.client(s.browse)
	quiet := s.beginSilence()
	s.run(length, s.newFaults(logs, library), queues.ledger, quiet)
	quiet.checkAlerts()

	s.profile("end")
	s.stop()
	logs.end(length)
	queues.end()
	library.end()
	webhooks.end()
	schedules.end()
	archive.end()
	backups.end()
	s.checkDirectories()
	s.checkGrowth(length)
	t.Logf("figures: %v; %s", length, s.chaos)
	t.Logf("figures: %s", s.progress.totals())
	s.fleet.checkComplaints()
}

// A soak is a cluster, its clients, and what was measured.
type soak struct {
	*load
	fleet    *fleet
	chaos    *chaos
	ports    []soakPorts // of the nodes 1, 2 and 3
	web      *http.Transport
	logins   *soakLogins // nil: the cluster is not secured
	progress progress
	samples  [][]sample // of each node

	oldCommandLine string // in an upgrade, it runs the commands that today's refuses because the brokers are too old
}

// soakPorts are the addresses of a node, besides those for Kafka's clients and for other nodes.
type soakPorts struct {
	gatewayPorts
	probe string
}

func newSoak(t *testing.T, seed uint64) *soak {
	args := append(slices.Clone(groupArgs), "--set=min.insync.replicas=2")
	for _, setting := range soakSettings {
		args = append(args, "--set", setting)
	}
	s := soakOn(newFleet(t, 3, args...))
	for i, node := range s.fleet.nodes {
		s.ports[i].probe = unusedAddress(t)
		node.program = []string{probedCommand, s.ports[i].probe}
		node.args = append(node.args, s.remoteStorage()...)
	}
	s.secure()
	s.fleet.start()
	s.load, s.chaos = newLoad(t, s.fleet.target(), seed, plainTopic), newChaos(s.fleet, seed)
	s.createUsers()
	s.brokers = s.as("streamer")
	return s
}

// soakOn opens the gateways of nodes that are not started yet. The caller sets load and chaos.
func soakOn(f *fleet) *soak {
	s := &soak{fleet: f, web: &http.Transport{MaxIdleConnsPerHost: 16}, samples: make([][]sample, len(f.nodes))}
	f.t.Cleanup(s.web.CloseIdleConnections)
	for _, node := range f.nodes {
		s.ports = append(s.ports, soakPorts{gatewayPorts: node.openGateways()})
	}
	return s
}

// anyNode returns the addresses of a node, which may be down.
func (s *soak) anyNode(random *rand.Rand) soakPorts { return s.ports[random.IntN(len(s.ports))] }

// newFaults returns a function that does the next fault. The first two stop all nodes. The others leave
// the survivor running.
func (s *soak) newFaults(logs *soakLogs, library *soakLibrary) (next func()) {
	roll := func(ids ...int32) func(*chaos) {
		return func(c *chaos) {
			for _, id := range ids {
				c.fleet.node(id).terminate()
				c.restart(time.Second, id)
				c.fleet.awaitInSync()
			}
		}
	}
	kill := func(count int, down time.Duration) func(*chaos) {
		return func(c *chaos) {
			ids := []int32{2, 3}
			c.random.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })
			c.kill(ids[:count]...)
			pause(s.life, down)
			c.restart(2*time.Second, ids[:count]...)
		}
	}
	silence := faultKind{"one silent for 15 s", func(c *chaos) {
		node := c.fleet.node(2 + c.random.Int32N(2))
		node.signal(syscall.SIGSTOP)
		pause(s.life, 15*time.Second)
		node.signal(syscall.SIGCONT)
	}}
	// Only a worker that has followed its coordinator hears of the new partitions.
	growth := faultKind{"coordinators moved and partitions added", library.operate((*libload.Load).MoveCoordinators, (*libload.Load).AddPartitions)}
	move := faultKind{"leaders moved", library.operate((*libload.Load).MoveLeaders)}
	first := []faultKind{{"all restarted in turn", roll(1, 2, 3)}, {"all killed", (*chaos).killAll}, growth, silence, move}
	later := []faultKind{
		growth, silence, move,
		{"two restarted in turn", roll(2, 3)}, {"two restarted in turn", roll(3, 2)},
		{"one killed", kill(1, 0)}, {"one killed", kill(1, 0)}, {"one killed for 15 s", kill(1, 15*time.Second)}, {"two killed", kill(2, 0)},
		{"one killed with a transaction's client", func(c *chaos) {
			logs.copying.kill(c.random.IntN(copiers))
			kill(1, 0)(c)
		}},
	}
	return func() {
		k := later[s.chaos.random.IntN(len(later))]
		if len(first) > 0 {
			k, first = first[0], first[1:]
		}
		s.chaos.done[k.name]++
		s.t.Logf("fault: %s", k.name)
		k.do(s.chaos)
		s.fleet.awaitInSync()
		library.programs.Calm(s.history.Now())
	}
}

// run does faults, and takes samples between them, until the time is over or the test has failed.
func (s *soak) run(length time.Duration, fault func(), jobs *ledger, quiet *soakSilence) {
	calm := min(time.Minute, length/5)
	began := time.Now()
	faulted, reported, halved := began, time.Duration(0), false
	for time.Since(began) < length {
		if time.Since(faulted) > calm {
			fault()
			faulted = time.Now()
			quiet.faultEnded()
		}
		s.fleet.wait(min(calm/6, max(2*time.Second, length/720))) // enough samples also where faults take long
		now := time.Since(began)
		s.sample(now)
		quiet.check()
		for _, name := range s.progress.stalled(soakStall) {
			s.t.Errorf("for %v there was no progress in: %s", soakStall, name)
		}
		if now >= reported+time.Minute {
			reported = now.Truncate(time.Minute)
			jobs.check(s.history.Now() - int64(jobsFinishWithin))
			s.report(reported)
		}
		if !halved && now >= length/2 {
			halved = true
			s.profile("half")
		}
		if s.t.Failed() {
			s.profile("failed")
			s.t.FailNow()
		}
	}
	for _, name := range s.progress.stalled(min(soakStall, length*2/3)) {
		s.t.Errorf("the run ends without progress in: %s", name)
	}
}

// report prints the progress since the last report, and the newest samples.
func (s *soak) report(at time.Duration) {
	text := fmt.Sprintf("%v: %s", at, s.progress.news())
	for i, samples := range s.samples {
		text += fmt.Sprintf("\nnode %d: %s", i+1, samples[len(samples)-1])
	}
	s.t.Logf("%s\nthe test itself: heap %s", text, showBytes(liveHeap()))
}

// checkDirectories checks that each node has removed the directories of the topics that are gone.
func (s *soak) checkDirectories() {
	for _, id := range s.fleet.members() {
		s.eventually(fmt.Sprint("the directories of node ", id), func() error {
			known, err := s.fleet.metadata(s.life, s.chaos.client, id)
			if err != nil {
				return err
			}
			names, err := filepath.Glob(filepath.Join(s.fleet.node(id).dataDir, "*", "*", "*"))
			if err != nil {
				return err
			}
			for _, topic := range known.Topics {
				names = slices.DeleteFunc(names, func(name string) bool { return strings.Contains(name, fmt.Sprintf("%x", topic.TopicID)) })
			}
			if len(names) > 0 {
				return fmt.Errorf("these are of no topic: %v", names)
			}
			return nil
		})
	}
}

// eventually fails the test unless try succeeds within soakStall. It reports whether it has.
func (s *soak) eventually(what string, try func() error) bool {
	for began := time.Now(); ; {
		err := try()
		if err == nil {
			return true
		}
		if time.Since(began) > soakStall || !pause(s.life, 200*time.Millisecond) {
			s.complain("%s, after %v: %v", what, time.Since(began).Round(time.Second), err)
			return false
		}
	}
}

// require is eventually for a step of the set-up: the test ends if it fails.
func (s *soak) require(what string, try func() error) {
	if !s.eventually(what, try) {
		s.t.FailNow()
	}
}

// keep writes a file that stays if the test fails.
func (s *soak) keep(name string, content []byte) {
	if err := os.WriteFile(filepath.Join(s.fleet.root, name), content, 0o600); err != nil {
		s.t.Error(err)
	}
}

// progress counts what clients have done, and notices when an activity stands still. The zero value is ready.
type progress struct {
	mu  sync.Mutex
	all map[string]*activity
}

type activity struct {
	count, reported int64
	last            time.Time     // when count has risen
	longest         time.Duration // without that
}

// add counts. An activity is expected to go on from the first call, which may be with zero.
func (p *progress) add(name string, n int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.all == nil {
		p.all = map[string]*activity{}
	}
	a := p.all[name]
	if a == nil {
		a = &activity{last: time.Now()}
		p.all[name] = a
	}
	if n > 0 {
		a.count, a.longest, a.last = a.count+n, max(a.longest, time.Since(a.last)), time.Now()
	}
}

// stalled returns the activities that have stood still for longer than limit, now or earlier.
func (p *progress) stalled(limit time.Duration) []string {
	return p.each(func(name string, a *activity) string {
		if time.Since(a.last) > limit || a.longest > soakStall {
			return name
		}
		return ""
	})
}

// news returns the counts since it was last called.
func (p *progress) news() string {
	return strings.Join(p.each(func(name string, a *activity) string {
		n := a.count - a.reported
		a.reported = a.count
		return fmt.Sprint(name, " ", n)
	}), ", ")
}

func (p *progress) totals() string {
	return "in all, and the longest time without: " + strings.Join(p.each(func(name string, a *activity) string {
		return fmt.Sprintf("%s %d (%.1f s)", name, a.count, a.longest.Seconds())
	}), ", ")
}

// each returns the texts for all activities, without the empty ones.
func (p *progress) each(text func(string, *activity) string) (texts []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(p.all)) {
		if s := text(name, p.all[name]); s != "" {
			texts = append(texts, s)
		}
	}
	return texts
}
