//go:build processes && unix

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// cutOffNotice is in the error that a node logs when it goes out of service because it is isolated.
const cutOffNotice = `cause="it cannot reach a majority of the nodes"`

// wirings are the ways to connect a fleet.
var wirings = []struct {
	name string
	slow bool
	wire func(f *fleet) wiring
}{
	{"proxies", false, func(f *fleet) wiring { return f.wireByProxies() }},
	{"namespaces", true, func(f *fleet) wiring { return f.wireByNamespaces() }},
}

// eachWiring runs a test over each wiring.
func eachWiring(t *testing.T, args []string, test func(t *testing.T, f *fleet, w wiring)) {
	for _, w := range wirings {
		t.Run(w.name, func(t *testing.T) {
			if w.slow {
				longtest.OnlyLong(t, "it repeats the test over another kind of network")
			}
			f := newFleet(t, 3, args...)
			wired := w.wire(f)
			f.start()
			test(t, f, wired)
		})
	}
}

// TestPartitionedNodesLoseNothing breaks the network between the nodes of a
// cluster again and again, fully, one way, or so that two nodes reach only the
// third, kills a node meanwhile now and then, and checks the history of many
// clients.
func TestPartitionedNodesLoseNothing(t *testing.T) {
	t.Parallel()
	kills, seed := clusterKills(t, 0)
	eachWiring(t, nil, func(t *testing.T, f *fleet, w wiring) {
		l := newLoad(t, f.target(), seed, plainTopic, rollsTopic, pulseTopic)
		l.pace = 5
		l.begin()
		for _, rack := range f.racks() {
			l.client(l.follow([]kgo.Opt{kgo.Rack(rack)}, plainTopic))
		}
		c := newChaos(f, seed)
		c.pulse, c.wiring = l.newPulse(), w
		c.kinds = partitionKinds
		for range kills {
			c.fault()
		}
		f.awaitInSync()
		l.end()
		l.readReplicas(f)
		t.Logf("figures: %s", c)
		l.check()
		f.checkComplaints(cutOffNotice)
	})
}

// partitionKinds are ways to break a network. Each leaves it whole.
var partitionKinds = []faultKind{
	{"leader isolated", func(c *chaos) { c.isolate(c.leader(), true, true) }},
	{"leader isolated", func(c *chaos) { c.isolate(c.leader(), true, true) }},
	{"leader not heard", func(c *chaos) { c.isolate(c.leader(), true, false) }},
	{"leader hears nothing", func(c *chaos) { c.isolate(c.leader(), false, true) }},
	{"node isolated", func(c *chaos) { c.isolate(c.any(), true, true) }},
	{"node not heard", func(c *chaos) { c.isolate(c.any(), true, false) }},
	{"node hears nothing", func(c *chaos) { c.isolate(c.any(), false, true) }},
	{"bridge", (*chaos).bridge}, {"bridge", (*chaos).bridge},
	{"all apart", (*chaos).allApart},
	{"flapping", (*chaos).flap},
	{"connections cut", (*chaos).cutAll},
	{"leader isolated and a node killed", (*chaos).isolateAndKill},
}

// isolate keeps a node from being heard by the others, from hearing them, or
// both.
func (c *chaos) isolate(id int32, outward, inward bool) {
	c.measure(fmt.Sprintf("a node isolated (not heard %v, hears nothing %v)", outward, inward), func() {
		c.block(id, outward, inward, true)
	})
	c.pause(5 * time.Second)
	c.block(id, outward, inward, false)
}

func (c *chaos) block(id int32, outward, inward, blocked bool) {
	for _, other := range c.all() {
		if other != id && outward {
			c.wiring.block(id, other, blocked)
		}
		if other != id && inward {
			c.wiring.block(other, id, blocked)
		}
	}
}

// pair blocks both ways between two nodes.
func (c *chaos) pair(a, b int32, blocked bool) {
	c.wiring.block(a, b, blocked)
	c.wiring.block(b, a, blocked)
}

// bridge lets two nodes reach only the third one.
func (c *chaos) bridge() {
	p := c.random.Perm(len(c.fleet.nodes))
	a, b := int32(p[0]+1), int32(p[1]+1)
	c.measure("two nodes that reach only the third", func() { c.pair(a, b, true) })
	c.pause(5 * time.Second)
	c.pair(a, b, false)
}

func (c *chaos) allApart() {
	for _, id := range c.all() {
		c.block(id, true, true, true)
	}
	c.pause(5 * time.Second)
	for _, id := range c.all() {
		c.block(id, true, true, false)
	}
}

func (c *chaos) flap() {
	id := c.any()
	for range 5 {
		c.block(id, true, true, true)
		c.pause(time.Second)
		c.block(id, true, true, false)
		c.pause(time.Second)
	}
}

func (c *chaos) cutAll() {
	for _, a := range c.all() {
		for b := a + 1; int(b) <= len(c.fleet.nodes); b++ {
			c.wiring.cut(a, b)
		}
	}
}

// isolateAndKill leaves no majority: the leader is alone, and of the others one
// is dead.
func (c *chaos) isolateAndKill() {
	leader := c.leader()
	other := 1 + leader%int32(len(c.fleet.nodes))
	c.block(leader, true, true, true)
	c.pause(time.Second)
	c.kill(other)
	c.pause(3 * time.Second)
	if c.random.IntN(2) == 0 {
		c.block(leader, true, true, false)
		c.pause(time.Second)
	}
	c.fleet.node(other).launch()
	c.pause(2 * time.Second)
	c.block(leader, true, true, false)
}

// answeredApart is how long a node without a majority may take to say so, beyond
// the time that a request gives it.
const answeredApart = 20 * time.Second

// TestNodeWithoutMajoritySaysSo isolates a node that leads, both ways or one
// way: it acknowledges nothing, answers within its times with errors that tell
// clients to go on elsewhere, and shows nothing that may be outdated, while the
// others go on.
func TestNodeWithoutMajoritySaysSo(t *testing.T) {
	t.Parallel()
	eachWiring(t, nil, func(t *testing.T, f *fleet, w wiring) {
		l := newLoad(t, f.target(), longtest.Seed(t), pulseTopic)
		f.createTopic(pulseTopic, 1)
		c := newChaos(f, l.seed)
		c.pulse, c.wiring, c.calm = l.newPulse(), w, true
		for _, way := range []struct {
			name            string
			outward, inward bool
		}{
			{"apart", true, true}, {"not heard", true, false}, {"hears nothing", false, true},
		} {
			if way.name != "apart" && !longtest.Long() {
				continue
			}
			f.awaitInSync()
			apart := &apart{load: l, fleet: f, client: f.client(), id: c.leader()}
			apart.find()
			c.measure(way.name, func() { c.block(apart.id, way.outward, way.inward, true) })
			apart.othersGoOn(way.name)
			apart.check(way.name)
			c.block(apart.id, way.outward, way.inward, false)
		}
		f.awaitInSync()
		l.end()
		l.readReplicas(f)
		t.Logf("figures: %s", c)
		l.check()
	})
}

// apart is a node that led a partition, and has no majority now.
type apart struct {
	load   *load
	fleet  *fleet
	client *kgo.Client
	id     int32
	topic  kadm.TopicID
}

// find notes the topic's id, while all is well.
func (a *apart) find() {
	t := a.fleet.t
	t.Helper()
	topics, err := kadm.NewClient(a.client).ListTopics(t.Context(), pulseTopic)
	if err != nil || topics.Error() != nil {
		t.Fatal(err, topics.Error())
	}
	a.topic = topics[pulseTopic].ID
}

// ask sends a request to the node that is apart, which has to answer in time. Once the node is out of
// service, it may close the connection instead, and ask returns nil.
func (a *apart) ask(what string, req kmsg.Request, given time.Duration) kmsg.Response {
	t := a.fleet.t
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), given+answeredApart)
	defer cancel()
	began := time.Now()
	resp, err := a.client.Broker(int(a.id)).Request(ctx, req)
	if err != nil && ctx.Err() == nil && a.reportsOutOfService(ctx) {
		t.Logf("%s: it is out of service after %d ms: %v", what, time.Since(began).Milliseconds(), err)
		return nil
	}
	if err != nil {
		t.Errorf("%s: no answer after %s: %v", what, time.Since(began), err)
		return nil
	}
	t.Logf("%s: answered after %d ms", what, time.Since(began).Milliseconds())
	return resp
}

// reportsOutOfService waits for the node's log, which is written after the connections are closed.
func (a *apart) reportsOutOfService(ctx context.Context) bool {
	for ctx.Err() == nil {
		if len(a.fleet.node(a.id).logged(cutOffNotice)) > 0 {
			return true
		}
		pause(ctx, 10*time.Millisecond)
	}
	return false
}

// refused checks the error of an answer.
func (a *apart) refused(what string, code int16, want ...error) {
	t := a.fleet.t
	t.Helper()
	err := kerr.ErrorForCode(code)
	t.Logf("%s: %v", what, err)
	if !slices.ContainsFunc(want, func(w error) bool { return errors.Is(err, w) }) {
		t.Errorf("%s: it says %v, want one of %v", what, err, want)
	}
}

// othersGoOn has the others change the metadata, whoever led them.
func (a *apart) othersGoOn(way string) {
	t := a.fleet.t
	t.Helper()
	other := 1 + a.id%int32(len(a.fleet.nodes))
	for began := time.Now(); ; pause(t.Context(), 10*time.Millisecond) {
		create := kmsg.NewPtrCreateTopicsRequest()
		create.TimeoutMillis = 1000
		create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: "others-" + strings.ReplaceAll(way, " ", "-"), NumPartitions: 1, ReplicationFactor: 3}}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second+answeredApart)
		resp, err := create.RequestWith(ctx, a.client.Broker(int(other)))
		cancel()
		if err == nil {
			err = kerr.ErrorForCode(resp.Topics[0].ErrorCode)
		}
		if err == nil || errors.Is(err, kerr.TopicAlreadyExists) {
			t.Logf("%s: the others change the metadata after %d ms more", way, time.Since(began).Milliseconds())
			return
		}
		if time.Since(began) > goOnWithin {
			t.Fatalf("%s: the others do not change the metadata after %s: %v", way, time.Since(began), err)
		}
	}
}

// goOnWithin is how long a majority may take to go on, on a machine that does
// much else.
const goOnWithin = readyWithin

func (a *apart) check(way string) {
	t := a.fleet.t
	t.Helper()
	p := &probe{l: a.load, server: a.fleet.node(a.id), client: a.client, number: a.load.clients.Add(1)}
	began := time.Now()
	if err := p.tryAt(t.Context(), a.client.Broker(int(a.id)), pulseTopic, a.topic, time.Second); err == nil {
		t.Errorf("%s: it acknowledges a record", way)
	} else if took := time.Since(began); took > time.Second+answeredApart || errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("%s: after %s it says: %v", way, took, err)
	} else {
		t.Logf("%s: produce: after %d ms: %v", way, took.Milliseconds(), err)
	}

	list := kmsg.NewPtrListOffsetsRequest()
	list.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: pulseTopic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -1, CurrentLeaderEpoch: -1}}}}
	if resp, ok := a.ask(way+": list offsets", list, 0).(*kmsg.ListOffsetsResponse); ok {
		a.refused(way+": list offsets", resp.Topics[0].Partitions[0].ErrorCode, kerr.NotLeaderForPartition, kerr.LeaderNotAvailable, kerr.OffsetNotAvailable, kerr.RequestTimedOut)
	}

	create := kmsg.NewPtrCreateTopicsRequest()
	create.TimeoutMillis = 1000
	create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: "apart-" + strings.ReplaceAll(way, " ", "-"), NumPartitions: 1, ReplicationFactor: 3}}
	if resp, ok := a.ask(way+": create topic", create, time.Second).(*kmsg.CreateTopicsResponse); ok {
		a.refused(way+": create topic", resp.Topics[0].ErrorCode, kerr.NotController, kerr.RequestTimedOut)
	}

	metadata := kmsg.NewPtrMetadataRequest()
	if resp, ok := a.ask(way+": metadata", metadata, 0).(*kmsg.MetadataResponse); ok {
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				t.Logf("%s: it names %d as controller, and %d as leader of epoch %d, in sync %v: %v", way, resp.ControllerID, p.Leader, p.LeaderEpoch, p.ISR, kerr.ErrorForCode(p.ErrorCode))
				if p.Leader == a.id {
					t.Errorf("%s: it names itself as leader", way)
				}
			}
		}
	}
}
