//go:build processes && linux

package alarms

import (
	"context"
	"crypto/rand"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/certtest"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/storetest"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/internal/wait"
)

// jobs is the name of a fault's topic, and of its group.
const jobs = "jobs"

var (
	three         = setup{}
	one           = setup{alone: true}
	withoutBackup = setup{alone: true, noBackup: true}
	fewFiles      = setup{alone: true, maxOpenFiles: 32}
)

func raises(alerts string) symptoms { return symptoms{alerts: alerts} }
func outage(alerts string) symptoms { return symptoms{alerts: alerts, stopsClients: true} }

// refusedAt needs the label, because the ports share their files, and so the operator's Kafka client is refused too.
func refusedAt(listener string) symptoms {
	return symptoms{alerts: "ConnectionsRefused", label: fmt.Sprintf("listener=%q", listener), stopsClients: true}
}

var faults = []fault{
	// Nodes and the network
	{"node down", raises("NodeDown PartitionsUnderReplicated"), "problem.*node 3", three, nodesDown(3)},
	{"majority down", outage("ClusterDown"), "", three, nodesDown(2, 3)},
	{"all nodes down", outage("ClusterDown"), "", three, nodesDown(1, 2, 3)},
	{"one of three back", outage("ClusterDown"), "", three, oneNodeBack},
	{"only replica down", outage("PartitionsWithoutLeader GroupLagUnknown"), "", three, onlyReplicaDown},
	{"too few in sync", outage("PartitionsRefuseWrites"), "problem.*min.insync", three, tooFewInSync},
	{"one replica", raises("ClusterAtRisk"), "risk.*replica", three, oneReplica},
	{"broken link", raises("LinkBroken"), "link", three, brokenLink},
	{"slow node", raises("NodeSlow"), "problem.*node 3.*responds slowly", three, slowNode},
	{"slow disk of one node", raises("NodeSlow"), "problem.*node 1.*demoted.*disk is slow", three, slowDisk},
	{"freezing node", raises("NodesSuspectEachOther"), "", three, freezingNode},
	{"leaked connections", outage("ConnectionsRefused"), "", setup{alone: true, maxConnections: 20}, leakedConnections},
	{"leaked AMQP connections", refusedAt("AMQP"), "", fewFiles, leakedAMQPConnections},
	{"leaked SQS connections", refusedAt("SQS"), "", fewFiles, leakingRequests(sqsQueue)},
	{"leaked HTTP connections", refusedAt("HTTP"), "", fewFiles, leakingRequests(httpQueue)},
	{"wrong job name", raises("NotMonitored"), "", setup{alone: true, job: "brokers"}, wrongJobName},
	{"wrong clock", raises("ClockSkew"), `risk \(clock\)`, three, wrongClock},
	{"clock jump", raises("DeletionsPostponed"), `note \(clock\)`, one, wrongClock},
	{"old certificate", raises("CertificateExpiresSoon"), `note \(certificate\)`, one, certificateFor(13 * 24 * time.Hour)},
	{"expired certificate", outage("CertificateExpired"), "", one, certificateFor(time.Minute)},
	{"old CA of the nodes", raises("CertificateExpiresSoon"), `note \(certificate\).*CA.*PEER`, three, peerCAFor(13 * 24 * time.Hour)},
	{"expired CA of the nodes", outage("CertificateExpired"), `problem \(certificate\).*CA.*PEER`, three, peerCAFor(time.Minute)},
	{"expired client CA", outage("CertificateExpired"), `warning \(certificate\).*CA.*AMQP`, setup{alone: true, clientCA: true}, expiredClientCA},

	// Storage
	{"full disks", outage("NodeProblem"), `problem \(disk\)`, three, fullDisks},
	{"hanging disks", outage("NodeProblem PartitionsWithoutLeader"), `problem \(service\)`, three, hangingDisks},
	{"failing disk", outage("ReplicasOffline"), "problem", one, failingDisk},
	{"slow disk", raises("DiskSlow"), "", one, slowDisk},
	{"damaged file", raises("DamagedData"), "", three, damagedFile},
	{"failing compaction", raises("CompactionFails"), "", one, failingCompaction},
	{"failing object store", outage("TieredStorageFails TieredBacklog"), `problem \(tiered_storage\)`, one, failingStore},

	// Operations
	{"no backup", raises("NoBackup"), "", withoutBackup, func(s *stage) func() { return s.backUp }},
	{"old backup", raises("BackupIsOld"), `warning \(backup\)`, withoutBackup, oldBackup},
	{"hold", raises("ClusterOnHold"), "hold", one, hold},
	{"held upgrade", raises("UpgradeNotFinalized"), "note.*finalize", beforeUpgrade, heldUpgrade},
	{"stopped mirror", raises("MirrorBehind"), `warning \(mirror\)`, one, stoppedMirror},
	{"source down", raises("MirrorProblem"), `warning \(mirror\)`, one, sourceDown},
	{"overtaken mirror", raises("MirrorLostRecords"), "", one, overtakenMirror},

	// Queues
	{"no workers", raises("NoConsumers"), `note \(consumers\)`, one, noWorkers},
	{"too few workers", raises("TooFewConsumers"), `note \(consumers\)`, one, workerThat(isSlow)},
	{"too many workers", raises("TooManyConsumers"), "", one, tooManyWorkers},
	{"hanging handler", raises("QueueStuck ConsumersStuck"), `warning \(stuck\)`, one, workerThat(hangs)},
	{"failing jobs", raises("JobsFailing"), `warning \(failing\)`, one, workerThat(fails)},
	{"dying jobs", raises("NewDeadLetters"), `warning \(dead_jobs\)`, one, workerThat(rejects)},
	{"death before a restart", raises("DeadLettersGrew"), "", one, deathBeforeRestart},
	{"overtaken queue", raises("UnfinishedJobsDeleted"), "", one, overtakenQueue},
	{"stalled queue", outage("QueueStalled"), `warning \(stall\)`, one, stalledQueue},
	{"full queue", outage("QueueFull"), "", one, fullQueue},
	{"failing schedule", raises("ScheduleFailing"), `warning \(schedule\)`, one, failingSchedule},
	{"endpoint down", raises("PushEndpointDown"), `warning \(push\)`, one, endpointDown},
	{"deleted owner", raises("WorkWithoutRight"), `warning \(schedule\)`, one, deletedOwner},

	// Consumer groups and transactions
	{"hanging consumer", raises("GroupBehind ConsumersStuck"), `note \(consumers\)`, one, hangingConsumer},
	{"no commits", raises("GroupNotCommitting"), `note \(consumers\)`, one, noCommits},
	{"overtaken consumer", raises("UnreadRecordsDeleted"), "", one, overtakenConsumer},
	{"open transaction", outage("TransactionOpen"), "", setup{alone: true, static: map[string]string{"transaction.max.timeout.ms": "86400000"}}, openTransaction},
}

// heal ends all faults of the network and the disks, and starts the nodes that are down.
func (s *stage) heal() { s.Must(s.Heal()) }

// traffic creates a topic that keeps getting records.
func (s *stage) traffic(configs ...string) {
	s.CreateTopic(jobs, s.Nodes, configs...)
	s.publish(jobs, pace)
	s.Pass(time.Minute)
}

func nodesDown(ids ...int32) func(*stage) func() {
	return func(s *stage) func() {
		s.traffic()
		for _, id := range ids {
			s.Node(id).Kill(crashfs.DropAll, true)
		}
		return s.heal
	}
}

func oneNodeBack(s *stage) func() {
	heal := nodesDown(1, 2, 3)(s)
	s.Must(s.Node(1).Start())
	return heal
}

// moveTo gives partition 0 other replicas.
func (s *stage) moveTo(nodes ...int32) {
	var moves kadm.AlterPartitionAssignmentsReq
	moves.Assign(jobs, 0, nodes)
	moved, err := s.Client.Admin.AlterPartitionAssignments(s.T.Context(), moves)
	s.Must(errors.Join(err, moved.Error()))
	s.Pass(time.Minute)
}

func oneReplica(s *stage) func() {
	s.traffic("min.insync.replicas=1")
	s.moveTo(3)
	return func() { s.moveTo(3, 1, 2) }
}

func onlyReplicaDown(s *stage) func() {
	protect := oneReplica(s)
	s.consume(jobs, func(context.Context) {})
	s.Pass(time.Minute)
	s.Node(3).Kill(crashfs.DropAll, true)
	return func() {
		s.heal()
		s.Pass(time.Minute)
		protect()
	}
}

// tooFewInSync takes a node from a topic that needs all its replicas for a write.
func tooFewInSync(s *stage) func() {
	s.traffic("min.insync.replicas=3")
	s.Node(3).Kill(crashfs.DropAll, true)
	return func() {
		s.heal()
		_, err := s.Client.Admin.AlterTopicConfigs(s.T.Context(), []kadm.AlterConfig{{Name: "min.insync.replicas", Value: new("2")}}, jobs)
		s.Must(err)
	}
}

func brokenLink(s *stage) func() {
	s.traffic()
	s.Net.Block(s.Net.Host(1), s.Net.Host(2))
	s.Net.Block(s.Net.Host(2), s.Net.Host(1))
	return s.heal
}

func slowNode(s *stage) func() {
	s.traffic()
	for _, other := range []int{1, 2} {
		s.Net.Slow(s.Net.Host(3), s.Net.Host(other), 1200*time.Millisecond)
	}
	return s.heal
}

func freezingNode(s *stage) func() {
	s.traffic()
	return s.repeat(30*time.Second, func(ctx context.Context) error {
		s.Net.Freeze(s.Net.Host(3))
		wait.For(ctx, 3*time.Second)
		s.Net.Thaw(s.Net.Host(3))
		return nil
	})
}

// leakedConnections is an application that opens a client for each request, and closes none.
func leakedConnections(s *stage) func() {
	return s.background(func(ctx context.Context) {
		for wait.For(ctx, pace) {
			if c, err := admin.Connect(ctx, s.options("app")); err == nil {
				context.AfterFunc(ctx, c.Close)
				_ = c.Ping(ctx) // it only opens the connection
			}
		}
	})
}

func leakedAMQPConnections(s *stage) func() {
	return s.background(func(ctx context.Context) {
		for wait.For(ctx, pace) {
			if conn, err := s.dialTLS(ctx, "tcp", s.anyNode(simtest.AMQPPort)); err == nil {
				c := amqpwire.New(conn)
				context.AfterFunc(ctx, func() { c.Close() })
				_ = c.OpenAs(ctx, "app", password, 0) // a refusal is the fault
			}
		}
	})
}

// leakingRequests runs an ordinary application, which then leaves a new connection open for each request.
func leakingRequests(application func(*stage, string, *atomic.Int64)) func(*stage) func() {
	return func(s *stage) func() {
		application(s, jobs, new(atomic.Int64))
		s.leaksConnections.Store(true)
		return func() { s.leaksConnections.Store(false) }
	}
}

func wrongJobName(s *stage) func() {
	return func() { s.monitor.RenameJob("brokers", "fanfold") }
}

func wrongClock(s *stage) func() {
	s.Node(1).StepClock(time.Hour)
	return func() { s.Node(1).StepClock(-time.Hour) }
}

// certificateFor gives the Kafka listener a certificate with that lifetime. The scrapes do not depend on it.
func certificateFor(lifetime time.Duration) func(*stage) func() {
	return func(s *stage) func() {
		issue := func(lifetime time.Duration) {
			s.authority.Lifetime = lifetime
			s.authority.Write(s.T, s.certificate, pkix.Name{CommonName: "node"})
		}
		issue(lifetime)
		return func() { issue(90 * 24 * time.Hour) }
	}
}

// peerCAFor gives the CA in each node's ca.crt that lifetime. The nodes' own certificates last for a year.
func peerCAFor(lifetime time.Duration) func(*stage) func() {
	return func(s *stage) func() {
		renew := func(lifetime time.Duration) {
			for id := range s.Nodes {
				file := filepath.Join(s.secrets, fmt.Sprint("node-", id+1), "ca.crt")
				certtest.Open(s.T, file, filepath.Join(s.secrets, "ca.key")).Renew(s.T, lifetime)
			}
		}
		renew(lifetime)
		return func() { renew(90 * 24 * time.Hour) }
	}
}

func expiredClientCA(s *stage) func() {
	s.clientCA.Renew(s.T, time.Minute)
	return func() { s.clientCA.Renew(s.T, 90*24*time.Hour) }
}

func fullDisks(s *stage) func() {
	s.traffic()
	s.disks.full.Store(true)
	return func() { s.disks.full.Store(false) }
}

func hangingDisks(s *stage) func() {
	s.traffic()
	for id := range s.Nodes {
		s.Node(id + 1).Disk().Hang()
	}
	s.T.Cleanup(s.heal) // otherwise the nodes cannot stop after a failure
	return s.heal
}

func failingDisk(s *stage) func() {
	s.traffic()
	s.Node(1).Disk().Fail(1)
	return s.heal
}

func slowDisk(s *stage) func() {
	s.traffic("flush.messages=1")
	s.Node(1).Disk().Slow(time.Second)
	return s.heal
}

// damagedFile overwrites a part of a segment. The node heals that by itself, with a copy from the others.
func damagedFile(s *stage) func() {
	s.traffic()
	stored, _ := s.disks.files.Load(int32(1))
	files := stored.(vfs.FS)
	dir := fmt.Sprintf("/data/topics/%x/0/", [16]byte(s.Node(1).Local().Image().Topic(jobs).ID))
	names, err := files.List(dir)
	s.Must(err)
	for _, name := range names {
		if strings.HasSuffix(name, ".log") {
			file, err := files.OpenReadWrite(dir + name)
			s.Must(err)
			_, err = file.WriteAt([]byte("damage"), 200)
			s.Must(errors.Join(err, file.Close()))
		}
	}
	return func() {}
}

func failingCompaction(s *stage) func() {
	s.CreateTopic(jobs, 1, "cleanup.policy=compact", "segment.ms=60000")
	c := s.connect("app")
	s.repeat(pace, func(ctx context.Context) error {
		return c.ProduceSync(ctx, &kgo.Record{Topic: jobs, Key: []byte("key"), Value: []byte("value")}).FirstErr()
	})
	s.disks.refuse.Store(new("-1.log")) // the first generation of a compacted segment
	return func() { s.disks.refuse.Store(nil) }
}

func failingStore(s *stage) func() {
	s.traffic("remote.storage.enable=true", "segment.ms=60000", "local.retention.ms=60000")
	s.store.SetFault(storetest.Fail)
	return func() { s.store.SetFault(nil) }
}

// oldBackup makes the only backup yesterday, by the node's clock.
func oldBackup(s *stage) func() {
	s.Node(1).StepClock(-27 * time.Hour)
	s.Pass(time.Minute)
	s.backUp()
	s.Node(1).StepClock(27 * time.Hour)
	return s.backUp
}

func hold(s *stage) func() {
	s.Must(backup.Hold(s.T.Context(), s.Client))
	return func() {
		_, err := backup.Resume(s.T.Context(), s.Client)
		s.Must(err)
	}
}

var beforeUpgrade = setup{featureLevel: node.FeatureLevel - 1, static: map[string]string{"upgrade.hold": "true"}}

func heldUpgrade(s *stage) func() {
	for id := range s.Nodes {
		s.Node(id + 1).MaxFeatureLevel = 0
	}
	s.restartInTurn()
	return func() {
		_, err := admin.Finalize(s.T.Context(), s.Client, false)
		s.Must(err)
	}
}

func stoppedMirror(s *stage) func() {
	source := s.startSource(jobs)
	stop := s.mirror(source)
	s.Pass(time.Minute)
	stop()
	return func() { s.mirror(source) }
}

func sourceDown(s *stage) func() {
	source := s.startSource(jobs)
	s.mirror(source)
	s.Pass(time.Minute)
	s.Must(source.Node(1).Stop())
	return source.Mend
}

// overtakenMirror has the source delete records while the mirror pauses. The alert ends by itself.
func overtakenMirror(s *stage) func() {
	source := s.startSource(jobs)
	stop := s.mirror(source)
	s.Pass(2 * time.Minute)
	stop()
	s.Pass(time.Minute)
	ends, err := source.Client.Admin.ListEndOffsets(s.T.Context(), jobs)
	s.Must(err)
	_, err = source.Client.Admin.DeleteRecords(s.T.Context(), ends.Offsets())
	s.Must(err)
	s.mirror(source)
	return func() {}
}

func succeed(context.Context, *client.Message) error { return nil }

// busyQueue creates a queue that keeps getting jobs, and retries them for longer than a fault lasts.
func (s *stage) busyQueue() {
	s.createQueue(jobs, client.QueueOptions{Partitions: 1, MaxDeliveries: 100, MaxBackoff: time.Minute})
	s.publish(jobs, pace)
}

func noWorkers(s *stage) func() {
	s.busyQueue()
	return func() { s.work(jobs, succeed) }
}

func tooManyWorkers(s *stage) func() {
	s.busyQueue()
	s.work(jobs, succeed)
	var stops []func()
	for range 24 {
		stops = append(stops, s.work(jobs, succeed))
	}
	return func() {
		for _, stop := range stops {
			stop()
		}
	}
}

// A misbehavior handles a job. healed ends with the fault.
type misbehavior func(healed context.Context) error

func fails(context.Context) error   { return errors.New("the database is down") }
func rejects(context.Context) error { return client.Reject(errors.New("invalid address")) }

func isSlow(healed context.Context) error {
	wait.For(healed, 3*pace)
	return nil
}

func hangs(healed context.Context) error {
	<-healed.Done()
	return nil
}

// workerThat runs a worker that is healthy at first.
func workerThat(misbehave misbehavior) func(*stage) func() {
	return func(s *stage) func() {
		s.busyQueue()
		healed, heal := context.WithCancel(s.T.Context())
		begins := time.Now().Add(2 * time.Minute)
		s.work(jobs, func(context.Context, *client.Message) error {
			if time.Now().After(begins) && healed.Err() == nil {
				return misbehave(healed)
			}
			return nil
		})
		return heal
	}
}

// deathBeforeRestart lets a job die, and restarts the node before a scrape sees its warning.
func deathBeforeRestart(s *stage) func() {
	s.createQueue(jobs, client.QueueOptions{Partitions: 1})
	s.work(jobs, func(ctx context.Context, _ *client.Message) error { return rejects(ctx) })
	s.Pass(15 * time.Minute) // the rule compares with the time ten minutes ago
	s.Pass(s.monitor.UntilScrape() + time.Second)
	s.Must(s.Client.ProduceSync(s.T.Context(), &kgo.Record{Topic: jobs, Value: []byte("job")}).FirstErr())
	s.Pass(5 * time.Second)
	s.Must(s.Node(1).Stop())
	s.heal()
	return func() {}
}

func stalledQueue(s *stage) func() {
	s.busyQueue()
	s.work(jobs, succeed)
	s.Pass(2 * time.Minute)
	return s.Node(1).FreezeDeliveries(s.T.Context(), s.Node(1).Local().Image().Topic(jobs).ID, 0)
}

func fullQueue(s *stage) func() {
	s.createQueue(jobs, client.QueueOptions{Partitions: 1, MaxMessages: 5})
	s.publish(jobs, pace)
	return func() { s.work(jobs, succeed) }
}

// failingSchedule lowers the topic's size limit below the size of the schedule's jobs.
func failingSchedule(s *stage) func() {
	s.createQueue(jobs, client.QueueOptions{})
	s.work(jobs, succeed)
	large := make([]byte, 2000)
	_, _ = rand.Read(large) // it never fails, and the result cannot be compressed
	_, err := s.library("app").Schedules().Create(s.T.Context(), client.Schedule{Name: jobs, Topic: jobs, Every: time.Minute, Value: large})
	s.Must(err)
	limit := func(bytes string) {
		_, err := s.Client.Admin.AlterTopicConfigs(s.T.Context(), []kadm.AlterConfig{{Name: "max.message.bytes", Value: &bytes}}, jobs)
		s.Must(err)
	}
	limit("1000")
	return func() { limit("100000") }
}

func endpointDown(s *stage) func() {
	var healed atomic.Bool
	s.pushTo(jobs, func(w http.ResponseWriter, _ *http.Request) {
		if !healed.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	s.publish(jobs, pace)
	return func() { healed.Store(true) }
}

func deletedOwner(s *stage) func() {
	s.createQueue(jobs, client.QueueOptions{})
	s.work(jobs, succeed)
	s.createUser("owner")
	_, err := s.library("owner").Schedules().Create(s.T.Context(), client.Schedule{Name: jobs, Topic: jobs, Every: time.Minute})
	s.Must(err)
	s.Must(admin.DeleteUser(s.T.Context(), s.Client, "owner"))
	return func() {
		_, err := s.library("app").Schedules().TakeOver(s.T.Context(), jobs)
		s.Must(err)
	}
}

func hangingConsumer(s *stage) func() {
	s.traffic()
	healed, heal := context.WithCancel(s.T.Context())
	begins := time.Now().Add(2 * time.Minute)
	s.consume(jobs, func(context.Context) {
		if time.Now().After(begins) {
			<-healed.Done()
		}
	})
	return heal
}

func noCommits(s *stage) func() {
	s.traffic()
	stop := s.consume(jobs, func(context.Context) {}, kgo.DisableAutoCommit())
	return func() {
		stop()
		s.consume(jobs, func(context.Context) {})
	}
}

// briefRetention lets a topic's records last for about two minutes.
var briefRetention = []string{"retention.ms=60000", "segment.ms=60000"}

// overtakenConsumer is slower than its topic's publisher, and fetches no more than it is about to process.
func overtakenConsumer(s *stage) func() {
	s.traffic(briefRetention...)
	healed, heal := context.WithCancel(s.T.Context())
	s.consume(jobs, func(context.Context) { wait.For(healed, 10*pace) }, kgo.FetchMaxPartitionBytes(1))
	return heal
}

// overtakenQueue is a share group that does not protect its jobs from retention, and has no workers for a while.
func overtakenQueue(s *stage) func() {
	s.traffic(briefRetention...)
	s.createQueue(jobs, client.QueueOptions{Configs: map[string]string{setting.Spare: "false"}})
	return func() { s.work(jobs, succeed) }
}

// openTransaction stops all readers of committed records, which include queues.
func openTransaction(s *stage) func() {
	s.traffic()
	c := s.connect("app", kgo.TransactionalID(jobs), kgo.TransactionTimeout(24*time.Hour))
	s.Must(c.BeginTransaction())
	s.Must(c.ProduceSync(s.T.Context(), &kgo.Record{Topic: jobs}).FirstErr())
	return func() {
		_, err := admin.AbortTransaction(s.T.Context(), s.Client, jobs)
		s.Must(err)
	}
}
