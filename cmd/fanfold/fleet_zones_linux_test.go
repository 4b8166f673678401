//go:build processes

package main

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/testing/httpwire"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// wireByZones puts three nodes that are not started yet into namespaces, and connects them through a relay. Clients
// reach every node without delay. Node 3 is far from the other two, which are near each other.
func (f *fleet) wireByZones(seed uint64, near, far proctest.Distance) *proctest.Relay {
	f.t.Helper()
	network := proctest.NewNetwork(f.t, 3)
	relay := network.NewRelay(3, seed)
	for i, s := range f.nodes {
		id := int32(i + 1)
		s.via = network.Via(id)
		f.move(s, id, net.JoinHostPort(network.IP(id), "9092"), net.JoinHostPort(relay.IP(id), "9093"))
	}
	relay.Set(1, 2, near)
	relay.Set(1, 3, far)
	relay.Set(2, 3, far)
	return relay
}

// TestZonesLoseNothing runs a queue, a stream and transactions on nodes that are apart, and checks their histories.
// Each node is killed once.
func TestZonesLoseNothing(t *testing.T) {
	zone := proctest.Distance{RoundTrip: 2 * time.Millisecond}
	for name, far := range map[string]proctest.Distance{
		"three zones":         zone,
		"a distant lossy one": {RoundTrip: 30 * time.Millisecond, Loss: 0.01},
	} {
		t.Run(name, func(t *testing.T) {
			_, seed := clusterKills(t, 0)
			f := newFleet(t, 3, "--set", "group.share.session.timeout.ms=10000", "--set", "group.share.heartbeat.interval.ms=1000")
			relay := f.wireByZones(seed, zone, far)
			f.secure()
			f.start()
			runInZones(t, f, seed)
			if lost := relay.Lost(); (lost > 0) != (far.Loss > 0) {
				t.Errorf("the relay has lost %d packets", lost)
			}
		})
	}
}

func runInZones(t *testing.T, f *fleet, seed uint64) {
	l := newLoad(t, f.target(), seed, plainTopic, jobsTopic)
	l.pace = 20
	for topic, partitions := range map[string]int32{
		plainTopic: loadTopics[plainTopic].partitions, jobsTopic: loadTopics[jobsTopic].partitions, copyFrom: copyPartitions, copyTo: copyPartitions,
	} {
		f.createTopic(topic, partitions)
	}
	f.createTopic(jobsLetters, loadTopics[jobsTopic].partitions, "errors.deadletterqueue.group.enable", "true")
	l.configureJobs()
	for _, topic := range l.topics {
		l.client(func(client uint32, random *rand.Rand) {
			l.produce(producer{topics: []string{topic}, idempotent: true, burst: 20}, client, random)
		})
	}
	l.client(l.follow(nil, plainTopic))
	workers := l.hire(jobsWorkers)
	copying := newCopying(f)
	for i := range copying.copiers {
		copying.start(i)
	}
	stopWriting := copying.write(50 * time.Millisecond)

	c := newChaos(f, seed)
	for _, id := range f.members() {
		f.wait(10 * time.Second)
		copying.awaitCommit(0)
		c.kill(id)
		copying.awaitCommit(0) // the other two continue, also if one of them is the distant one
		c.restart(time.Second, id)
		f.awaitInSync()
	}

	stopWriting()
	l.end()
	l.awaitNoJobs()
	workers.dismiss()
	l.readLetters()
	copying.awaitEnd()
	t.Logf("figures: %d records copied in %d transactions", copying.compare(), copying.commits)
	l.checkJobs(workers)
	f.checkComplaints()
}

// Heartbeats are small, so they still pass a link with a wrong MTU, while records do not.
func TestWrongMTUIsNoWorseThanADeadNode(t *testing.T) {
	f := newFleet(t, 3)
	relay := f.wireByZones(1, proctest.Distance{}, proctest.Distance{})
	f.start()
	f.createTopic(plainTopic, 3)
	producer := f.client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	writeToAll := func() {
		ctx, cancel := context.WithTimeout(t.Context(), readyWithin)
		defer cancel()
		for partition := range int32(3) {
			if err := producer.ProduceSync(ctx, &kgo.Record{Topic: plainTopic, Partition: partition, Value: make([]byte, 2000)}).FirstErr(); err != nil {
				t.Fatalf("partition %d: %v", partition, err)
			}
		}
	}
	writeToAll()
	for _, other := range []int32{1, 2} {
		relay.Set(other, 3, proctest.Distance{MTU: 1400})
	}
	began := time.Now()
	writeToAll()
	t.Logf("figures: writes continued after %v", time.Since(began).Round(100*time.Millisecond))
	useBrokers(t, strings.Join(f.addresses, ","))
	awaitStatus(t, exitFailed, "1 out of service", "it cannot reach a majority of the nodes")
	writeToAll()
	for _, other := range []int32{1, 2} {
		relay.Set(other, 3, proctest.Distance{})
	}
	f.awaitInSync()
}

// TestRoundTripsBetweenNodes counts the consecutive round trips between nodes that each operation needs, and compares
// them with the table in docs/operation/performance.md. The delay is so long that nothing else matters, and the
// quickest of several attempts counts, so a busy machine does not change the result.
func TestRoundTripsBetweenNodes(t *testing.T) {
	const roundTrip, attempts = 200 * time.Millisecond, 5
	f := newFleet(t, 3, "--set", "share.coordinator.state.topic.num.partitions=1", "--set", "http.api.anonymous=true")
	relay := f.wireByZones(1, proctest.Distance{}, proctest.Distance{})
	web := map[int32]string{}
	for _, id := range f.members() {
		host, _, _ := net.SplitHostPort(f.node(id).address)
		web[id] = net.JoinHostPort(host, "9094")
		f.node(id).args = append(f.node(id).args, "--http-listen", web[id])
	}
	f.start()
	// One of these queues has the leader of the queues' state, and the other two have not.
	brokers := "--brokers=" + strings.Join(f.addresses, ",")
	for _, id := range f.members() {
		for queue, flags := range map[string][]string{fmt.Sprint("plain-", id): nil, fmt.Sprint("unique-", id): {"--dedup-window", "10m"}} {
			succeed(t, "", append([]string{"queue", "create", queue, "--partitions", "1", brokers}, flags...)...)
			succeed(t, "", "cluster", "reassign", queue, "--to", fmt.Sprintf("%d,%d,%d", id, id%3+1, (id+1)%3+1), "--execute", brokers)
		}
	}
	succeed(t, "", "cluster", "rebalance", "--leaders", "--execute", brokers)
	for _, pair := range [][2]int32{{1, 2}, {1, 3}, {2, 3}} {
		relay.Set(pair[0], pair[1], proctest.Distance{RoundTrip: roundTrip})
	}

	transport := &http.Transport{}
	defer transport.CloseIdleConnections()
	post := func(node int32, path, body string) (answer httpwire.Answer) {
		status, err := httpwire.Call(t.Context(), transport, http.MethodPost, "http://"+web[node]+"/v1/"+path, []byte(body), &answer)
		if status != http.StatusOK || err != nil {
			t.Fatalf("POST %s: status %d, %v, %+v", path, status, err, answer)
		}
		return answer
	}
	producer := f.client(kgo.ProducerLinger(0))
	counts := map[string][]int{} // by operation and place, for each queue
	for _, leader := range f.members() {
		for place, node := range map[string]int32{"leader": leader, "other": leader%3 + 1} {
			quickest := map[string]int{}
			count := func(operation string, do func()) {
				began := time.Now()
				do()
				trips := int(math.Floor(float64(time.Since(began))/float64(roundTrip) + 0.25))
				if before, ok := quickest[operation]; !ok || trips < before {
					quickest[operation] = trips
				}
			}
			queue := fmt.Sprint("plain-", leader)
			for n := range attempts {
				var taken httpwire.Answer
				count("produce", func() {
					if err := producer.ProduceSync(t.Context(), &kgo.Record{Topic: queue}).FirstErr(); err != nil {
						t.Fatal(err)
					}
				})
				count("publish", func() { post(node, "topics/"+queue+"/messages", "job") })
				count("take", func() { taken = post(node, "queues/"+queue+"/take?wait=10s", "") })
				count("ack", func() {
					post(node, "queues/"+queue+"/ack", fmt.Sprintf(`{"receipts": [%q]}`, taken.Messages[0].Receipt))
				})
				count("publish with deduplication", func() { post(node, fmt.Sprintf("topics/unique-%d/messages?id=%s-%d", leader, place, n), "job") })
			}
			for operation, trips := range quickest {
				counts[operation+" "+place] = append(counts[operation+" "+place], trips)
			}
		}
	}
	span := func(key string) string {
		least, most := slices.Min(counts[key]), slices.Max(counts[key])
		if least == most {
			return fmt.Sprint(least)
		}
		return fmt.Sprint(least, " to ", most)
	}
	table := fmt.Sprintf("| produce, with Kafka's protocol | %s | |\n", span("produce leader"))
	for _, operation := range []string{"publish", "publish with deduplication", "take", "ack"} {
		table += fmt.Sprintf("| %s | %s | %s |\n", operation, span(operation+" leader"), span(operation+" other"))
	}
	page, err := os.ReadFile("../../docs/operation/performance.md")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(page), table) {
		t.Errorf("docs/operation/performance.md lacks these rows:\n%s", table)
	}
}
