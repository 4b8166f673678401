//go:build ci

package simtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/server"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/httpwire"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// TestSickNodeThatNeverRecovers checks progress as well as safety. The seed chooses the node.
func TestSickNodeThatNeverRecovers(t *testing.T) {
	longtest.FromCI(t, "its simulation of a cluster with faults takes seconds")
	// Raft's own timers fire after 20 to 40 s, and the metadata store is retried at growing intervals.
	lasts := longtest.Size(t, 0, 0, time.Minute)
	for i, sickness := range Sicknesses {
		t.Run(sickness.Name, func(t *testing.T) {
			simulateSeeds(t, longtest.Size(t, 0, 0, 2*time.Minute), func(seed uint64, _ int) Simulation {
				seed += uint64(i)
				return Simulation{Seed: seed, Nodes: 3, Sick: &sickness, SickFor: lasts, OneTopic: true, Queues: true, Transactions: true, HTTP: seed%2 == 0, SQS: seed%2 == 1}
			})
		})
	}
}

// TestSickNodeAmongOtherFaults has nodes withdraw and return while others are killed, paused and cut off.
func TestSickNodeAmongOtherFaults(t *testing.T) {
	longtest.FromCI(t, "its simulation of a cluster with faults takes seconds")
	faults := []string{"blackout", "pause", "cut", "slow link", "one-way"}
	for _, sickness := range Sicknesses {
		faults = append(faults, sickness.Name)
	}
	simulateSeeds(t, longtest.Size(t, 0, 0, 5*time.Minute), func(seed uint64, nodes int) Simulation {
		return Simulation{Seed: seed, Nodes: max(nodes, 3), Phases: 1, Faults: faults, FaultEvery: 2 * time.Second, OneTopic: true, Queues: true, Transactions: true}
	})
}

// withHealthyCluster runs a test on three nodes with HTTP, AMQP and the queue "jobs".
func withHealthyCluster(t *testing.T, test func(c amqpCluster)) { withHealthyNodes(t, 3, test) }

func withHealthyNodes(t *testing.T, nodes int, test func(c amqpCluster)) {
	withHealthy(t, Config{Seed: 1, Nodes: nodes, AMQP: true, HTTP: true}, test)
}

func withHealthy(t *testing.T, cfg Config, test func(c amqpCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := amqpCluster{t: t, Cluster: New(cfg)}
		t.Cleanup(func() {
			c.must(c.Heal())
			c.must(c.Close())
		})
		c.heal()
		c.client(1, amqpwire.Declare("jobs", amqpwire.Durable, nil))
		c.heal()
		c.pass(time.Second)
		test(c)
	})
}

func (c amqpCluster) pass(d time.Duration) { wait.For(c.t.Context(), d) }

// operator returns the command line's client, with the address of one node.
func (c amqpCluster) operator(node int32) *admin.Client {
	c.t.Helper()
	client, err := c.commandLine(c.t.Context(), c.Node(node))
	c.must(err)
	c.t.Cleanup(client.Close)
	return client
}

func (c amqpCluster) status(node int32) *admin.Status {
	c.t.Helper()
	status, err := admin.CheckCluster(c.t.Context(), c.operator(node))
	c.must(err)
	return status
}

// callHTTP returns the status of a request.
func (c amqpCluster) callHTTP(node int32, method, path, body string) int {
	c.t.Helper()
	client := c.NewHTTPClient(2)
	defer client.Close()
	status, err := client.Call(c.t.Context(), node, method, path, []byte(body), new(httpwire.Answer))
	c.must(err)
	return status
}

func TestSickNodeTurnsClientsAwayUntilItRecovers(t *testing.T) {
	for _, sickness := range Sicknesses {
		t.Run(sickness.Name, func(t *testing.T) {
			withHealthyCluster(t, func(c amqpCluster) {
				idle := c.client(3)
				sickness.begin(c.Cluster, c.Node(3))
				c.client(1, amqpwire.Declare("other", amqpwire.Durable, nil))
				c.pass(sickAfter)
				if err := idle.Do(c.t.Context(), amqpwire.Prefetch(1)); err == nil {
					c.t.Error("an AMQP connection without consumers is still open")
				}
				if client, err := c.dial(c.t.Context(), 1, 3); err == nil {
					c.t.Error("a new AMQP connection is accepted", client.Close())
				}
				if status := c.callHTTP(3, http.MethodPost, "/v1/queues/jobs/take?wait=20s", ""); status != http.StatusServiceUnavailable {
					c.t.Errorf("a take gets %d", status)
				}

				c.heal()
				c.pass(settleTime)
				c.must(c.Node(3).Local().Ready())
				c.publish(c.client(3, amqpwire.Confirms()), "", "other", "back")
				if status := c.status(3); !status.Well {
					c.t.Errorf("after the recovery: %v", status.Problems)
				}
			})
		})
	}
}

// settleTime is long enough for a node to return to service.
const settleTime = 10 * time.Second

func TestStallOfAllNodesDisconnectsNobody(t *testing.T) {
	for name, stall := range map[string]func(c amqpCluster){
		"all disks hang, and recover one by one": func(c amqpCluster) {
			for _, n := range c.nodes {
				n.disk.Hang()
			}
			c.pass(30 * time.Second)
			for _, n := range c.nodes {
				c.must(n.Local().Ready())
				n.disk.heal()
				c.pass(time.Second)
			}
		},
		"all processes pause": func(c amqpCluster) {
			for _, n := range c.nodes {
				c.Net.Pause(n.host)
			}
			c.pass(4 * time.Second)
			for _, n := range c.nodes {
				c.Net.Thaw(n.host)
			}
		},
		"all links are down": func(c amqpCluster) {
			c.isolate(c.Node(1))
			c.isolate(c.Node(2))
			c.pass(4 * time.Second)
			c.Net.HealAll()
		},
	} {
		t.Run(name, func(t *testing.T) {
			withHealthyCluster(t, func(c amqpCluster) {
				var clients []*amqpwire.Client
				for _, n := range c.nodes {
					clients = append(clients, c.client(n.ID, amqpwire.Confirms()))
				}
				stall(c)
				c.pass(settleTime)
				for _, client := range clients {
					c.publish(client, "", "jobs", "still connected")
				}
			})
		})
	}
}

// A recovery discards records, and cannot help while the nodes are only waiting for their disks.
func TestStalledDisksNeedNoRecovery(t *testing.T) {
	for _, stopped := range []int{0, 1} {
		t.Run(fmt.Sprint(stopped, " stopped"), func(t *testing.T) {
			withHealthyCluster(t, func(c amqpCluster) {
				for i, n := range slices.Backward(c.nodes) {
					if i >= len(c.nodes)-stopped {
						c.must(n.Stop())
					} else {
						n.disk.Hang()
					}
				}
				c.callHTTP(1, http.MethodPut, "/v1/queues/first", "{}")
				c.pass(time.Minute)
				status := c.status(1)
				check, err := admin.CheckStop(c.t.Context(), c.operator(1), 2)
				c.must(err)
				if text := fmt.Sprint(status.Problems, check.Risks); !strings.Contains(text, "check their disks") || strings.Contains(text, "cluster recover") {
					c.t.Errorf("the advice is %s", text)
				}
				if stopped > 0 {
					return
				}
				if losses, err := admin.RecoverPartitions(c.t.Context(), c.operator(1), nil, false, false); err == nil || !strings.Contains(err.Error(), "nothing needs a recovery") {
					c.t.Errorf("recover finds %+v, %v", losses, err)
				}
			})
		})
	}
}

func TestNodeWithoutSpaceForMetadataStaysReady(t *testing.T) {
	withHealthyCluster(t, func(c amqpCluster) {
		full := c.Node(1)
		c.callHTTP(full.ID, http.MethodPost, "/v1/queues/jobs/take", "") // the first take of a cluster changes the metadata
		worker := c.client(full.ID, amqpwire.Consume("jobs", false))
		full.disk.FailMetadata(syscall.ENOSPC)
		c.callHTTP(2, http.MethodPut, "/v1/queues/first", "{}")
		c.pass(sickAfter)
		c.must(full.Local().Ready())
		for i := range 12 { // enough that each coordinator is needed
			if status := c.callHTTP(2, http.MethodPut, fmt.Sprint("/v1/queues/q", i), "{}"); status != http.StatusCreated {
				c.t.Errorf("declaring queue %d: %d", i, status)
			}
		}
		c.publish(c.client(2, amqpwire.Confirms()), "", "jobs", "drained")
		c.receive(worker, "drained")
		if status := c.callHTTP(full.ID, http.MethodPost, "/v1/queues/jobs/take", ""); status != http.StatusOK {
			c.t.Errorf("a take gets %d", status)
		}
		if client, err := c.dial(c.t.Context(), 1, full.ID); err == nil {
			c.t.Error("a new AMQP connection is accepted, although it could not start a consumer", client.Close())
		}
		checker := c.NewHTTPClient(2)
		defer checker.Close()
		for path, want := range map[string]int{"/readyz": http.StatusOK, "/readyz?amqp": http.StatusServiceUnavailable} {
			// The body is not JSON, which Call may report as an error.
			if status, err := checker.Call(c.t.Context(), full.ID, http.MethodGet, path, nil, nil); status != want {
				c.t.Errorf("%s gets %d, %v", path, status, err)
			}
		}
		for _, n := range c.nodes {
			status := c.status(n.ID)
			if !namesProblem(status, full, "metadata store is offline") || status.Metadata.Leader < 0 || !slices.Equal(status.Metadata.Silent, []int32{full.ID}) {
				c.t.Errorf("node %d is asked: the metadata is %+v, and the problems are %v", n.ID, status.Metadata, status.Problems)
			}
		}
	})
}

func TestNodeWithASickDiskUnderOneTopicStaysReady(t *testing.T) {
	for text, fault := range map[string]func(d *Disk){"a disk does not respond": (*Disk).Hang, "cannot be written": func(d *Disk) { d.Fail(1) }} {
		t.Run(text, func(t *testing.T) {
			withHealthyCluster(t, func(c amqpCluster) {
				n := c.Node(c.leaderOf("jobs"))
				n.disk.Confine(topicDir(n.Local().Image().Topic("jobs").ID))
				fault(n.disk)
				large := strings.Repeat("x", 512<<10) // too large for the write-ahead log, which is on the other disk
				c.callHTTP(n.ID, http.MethodPost, "/v1/topics/jobs/messages", large)
				c.pass(time.Minute)
				c.must(n.Local().Ready())
				if status := c.callHTTP(n.ID, http.MethodPost, "/v1/topics/jobs/messages", large); status != http.StatusOK {
					c.t.Errorf("a publish gets %d", status)
				}
				if status := c.status(n.ID); !namesProblem(status, n, text) {
					c.t.Errorf("the problems are %v", status.Problems)
				}
			})
		})
	}
}

func TestOperatorReachesTheLastNode(t *testing.T) {
	withHealthyCluster(t, func(c amqpCluster) {
		c.Node(2).Kill(crashfs.DropAll, true)
		c.Node(3).Kill(crashfs.KeepAll, false)
		c.pass(settleTime)
		if c.Node(1).Local().Ready() == nil {
			c.t.Error("the last node is ready")
		}
		status := c.status(1)
		if !namesProblem(status, c.Node(1), "cannot reach a majority") || !namesProblem(status, c.Node(2), "is down") || !namesProblem(status, c.Node(3), "is down") {
			c.t.Errorf("the problems are %v", status.Problems)
		}
		losses, err := admin.RecoverPartitions(c.t.Context(), c.operator(1), nil, false, false)
		if c.must(err); losses.Metadata == "" || !slices.Equal(losses.Up, []int32{1}) {
			c.t.Errorf("recover finds %+v", losses)
		}
		// From here, that looks the same as a client and a node that are cut off together.
		check, err := admin.CheckStop(c.t.Context(), c.operator(1), 2)
		if c.must(err); check.Safe {
			c.t.Errorf("can-stop says %+v", check)
		}
	})
}

func TestRecoverDiscardsNoNodeThatResponds(t *testing.T) {
	withHealthyCluster(t, func(c amqpCluster) {
		c.isolate(c.Node(1))
		c.pass(2 * time.Second) // not yet out of service
		losses, err := admin.RecoverPartitions(c.t.Context(), c.operator(1), nil, true, false)
		if c.must(err); losses.Metadata != "" || len(losses.Partitions) > 0 {
			c.t.Errorf("with a working majority, recover finds %+v", losses)
		}
		c.isolate(c.Node(2))
		c.pass(settleTime)
		losses, err = admin.RecoverPartitions(c.t.Context(), c.operator(1), nil, true, false)
		if err == nil || !strings.Contains(err.Error(), "out of service") {
			c.t.Errorf("with all nodes cut off, recover finds %+v, %v", losses, err)
		}
		if text := fmt.Sprint(c.status(1).Problems); strings.Contains(text, "is down") || strings.Contains(text, "cluster recover") {
			c.t.Errorf("the problems are %s", text)
		}
	})
}

// createOn creates a topic whose only partition has its replicas on the given nodes.
func (c amqpCluster) createOn(topic string, nodes ...int32) {
	c.t.Helper()
	req := kmsg.NewPtrCreateTopicsRequest()
	assignment := []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: nodes}}
	req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: -1, ReplicationFactor: -1, ReplicaAssignment: assignment}}
	resp, err := req.RequestWith(c.t.Context(), c.operator(1))
	c.must(err)
	c.must(kerr.ErrorForCode(resp.Topics[0].ErrorCode))
	c.pass(time.Second)
}

func TestOnlyReplicaThatIsOfflineMakesItsPartitionOffline(t *testing.T) {
	withHealthyCluster(t, func(c amqpCluster) {
		c.createOn("one", 3)
		c.wantPublish(1, "one")
		n := c.Node(3)
		topic := n.Local().Image().Topic("one").ID
		c.must(n.Stop())
		_, err := n.disk.loseReplica(topic, 0)
		c.must(errors.Join(err, n.Start()))
		c.pass(settleTime)
		for _, asked := range c.nodes {
			status := c.status(asked.ID)
			text := fmt.Sprint(status.Problems)
			if len(status.Offline) != 1 || !strings.Contains(text, `"replica is offline"`) || strings.Contains(text, "catch up") || strings.Contains(text, "cluster recover") {
				c.t.Errorf("node %d is asked: %d partitions are offline, and the problems are %s", asked.ID, len(status.Offline), text)
			}
		}
	})
}

func (c amqpCluster) wantPublish(node int32, topic string) {
	c.t.Helper()
	if status := c.callHTTP(node, http.MethodPost, "/v1/topics/"+topic+"/messages", "job"); status != http.StatusOK {
		c.t.Errorf("a publish to %s gets %d", topic, status)
	}
}

// servesKafka reports whether a node responds to a client other than the command line.
func (c amqpCluster) servesKafka(node int32) bool {
	c.t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(c.Address(node)), kgo.Dialer(c.ClientHost(1).Dialer()))
	c.must(err)
	defer client.Close()
	_, err = client.SeedBrokers()[0].Request(c.t.Context(), kmsg.NewPtrDescribeClusterRequest())
	return err == nil
}

func TestSickNodePassesRequestsBackToNginx(t *testing.T) {
	withHealthyCluster(t, func(c amqpCluster) {
		c.Node(3).disk.Hang()
		c.pass(sickAfter)
		client := c.NewHTTPClient(2)
		defer client.Close()
		for asks, want := range map[string]string{"": "", "1": "@fanfold_retry"} {
			req, err := http.NewRequestWithContext(c.t.Context(), http.MethodGet, fmt.Sprintf("http://%s:%d/v1/queues", c.Node(3).host.IP(), HTTPPort), nil)
			c.must(err)
			req.Header.Set("Fanfold-Nginx-Retry", asks)
			resp, err := client.transport.RoundTrip(req)
			c.must(err)
			c.must(resp.Body.Close())
			if got := resp.Header.Get("X-Accel-Redirect"); got != want || resp.StatusCode != http.StatusServiceUnavailable {
				c.t.Errorf("with the header %q: status %d, redirected to %q", asks, resp.StatusCode, got)
			}
		}
	})
}

// Without current metadata, the node would confirm writes to a topic that was deleted meanwhile.
func TestSickNodeWithdrawsAlthoughAPartitionNeedsIt(t *testing.T) {
	withHealthyCluster(t, func(c amqpCluster) {
		c.createOn("one", 3)
		sick := c.Node(3)
		sick.disk.FailMetadata(syscall.EIO)
		c.callHTTP(1, http.MethodPut, "/v1/queues/first", "{}")
		c.pass(continuesWithin)
		if c.Node(1).Local().Alive(3) || !namesProblem(c.status(1), sick, "its metadata store cannot be written") {
			c.t.Errorf("the node has not withdrawn, or is not among the problems %v", c.status(1).Problems)
		}
		c.wantPublish(1, "jobs")
		if c.servesKafka(3) || !c.servesKafka(1) {
			c.t.Error("a Kafka client is served by the withdrawn node, or not by another")
		}
		for i := range 12 { // enough that each coordinator is needed
			if status := c.callHTTP(2, http.MethodPut, fmt.Sprint("/v1/queues/q", i), "{}"); status != http.StatusCreated {
				c.t.Errorf("declaring queue %d: %d", i, status)
			}
		}
		if check, err := admin.CheckStop(c.t.Context(), c.operator(1), 3); err != nil || check.Safe {
			c.t.Errorf("for the only replica of a partition, can-stop says %+v, %v", check, err)
		}
		if _, err := admin.PlanReplacement(c.t.Context(), c.operator(1), 3); err == nil || !strings.Contains(err.Error(), "is running") {
			c.t.Errorf("replace says %v", err)
		}
	})
}

func TestPartitionIsLedAlthoughAllItsNodesAreFull(t *testing.T) {
	withHealthyNodes(t, 7, func(c amqpCluster) {
		quorum := c.status(1).Metadata
		var full []int32
		for _, n := range c.nodes {
			if !slices.Contains(quorum.Voters[1:], n.ID) && len(full) < 3 {
				full = append(full, n.ID)
			}
		}
		c.createOn("full", full...)
		c.createOn("alone", full[0])
		for _, id := range full {
			c.Node(id).disk.FailMetadata(syscall.ENOSPC)
		}
		c.callHTTP(quorum.Voters[1], http.MethodPut, "/v1/queues/first", "{}")
		c.pass(sickAfter)
		if node.HealthOf(c.Node(full[0]).Local()).MetadataOutage() == nil {
			c.t.Fatal("the nodes do not abstain, so this test shows nothing")
		}
		c.wantPublish(quorum.Voters[1], "full")
		if status := c.callHTTP(quorum.Voters[1], http.MethodPost, "/v1/topics/alone/messages", "job"); status != http.StatusServiceUnavailable {
			c.t.Errorf("a publish to a single replica without current metadata gets %d", status)
		}
	})
}

// The command line reaches only the withdrawn node, which still gets the heartbeats of the others.
func TestWithdrawnNodeBlamesNoOthers(t *testing.T) {
	withHealthyCluster(t, func(c amqpCluster) {
		c.Node(3).disk.Hang()
		c.pass(sickAfter)
		dial := func(ctx context.Context, network, address string) (net.Conn, error) {
			if address != c.Address(3) {
				return nil, syscall.EHOSTUNREACH
			}
			return c.ClientHost(1).Dialer()(ctx, network, address)
		}
		client, err := admin.Connect(c.t.Context(), admin.Options{Brokers: []string{c.Address(3)}, Timeout: 30 * time.Second, Version: "test", Dial: dial})
		c.must(err)
		defer client.Close()
		status, err := admin.CheckCluster(c.t.Context(), client)
		c.must(err)
		if !namesProblem(status, c.Node(3), "its disk does not respond") || namesProblem(status, c.Node(1), "") || strings.Contains(fmt.Sprint(status.Problems), "cluster recover") {
			c.t.Errorf("the problems are %v", status.Problems)
		}
	})
}

func TestNodeWithStaleUsersServesNobody(t *testing.T) {
	for _, failure := range []error{syscall.ENOSPC, syscall.EIO} {
		t.Run(failure.Error(), func(t *testing.T) {
			withHealthyCluster(t, func(c amqpCluster) {
				c.createOn("events", 3, 2, 1)
				c.Node(3).disk.FailMetadata(failure)
				c.callHTTP(2, http.MethodPut, "/v1/queues/first", "{}")
				c.pass(sickAfter)
				user := kadm.UpsertSCRAM{User: "anna", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: "a password of anna"}
				altered, err := c.operator(2).Admin.AlterUserSCRAMs(c.t.Context(), nil, []kadm.UpsertSCRAM{user})
				c.must(cmp.Or(err, altered.Error()))
				c.pass(5 * time.Second)
				c.must(c.Node(1).Stop())
				c.pass(time.Minute)
				if c.Node(3).Local().Ready() == nil || c.servesKafka(3) {
					c.t.Error("the node serves clients")
				}
				for _, path := range []string{"/v1/queues/jobs", "/api/queues", "/"} {
					if status := c.callHTTP(3, http.MethodGet, path, ""); status != http.StatusServiceUnavailable {
						c.t.Errorf("GET %s gets %d", path, status)
					}
				}
				c.wantPublish(2, "events") // the node still votes
				if leader := c.Node(2).Local().Leader(c.Node(2).Local().Image().Topic("events").ID, 0).Node; leader != 2 {
					c.t.Errorf("node %d leads", leader)
				}
				c.heal()
				c.pass(time.Minute)
				c.must(c.Node(3).Local().Ready())
			})
		})
	}
}

// A node that is cut off would not learn that a user has been deleted.
func TestCutOffNodeServesRecordsOnlyIfNoPermissionCanHaveChanged(t *testing.T) {
	for name, setup := range map[string]struct {
		policy *acl.Policy
		serves bool
	}{
		"without ACLs":  {nil, true},
		"super user":    {&acl.Policy{SuperUsers: map[principal.Principal]bool{principal.Anonymous: true}}, true},
		"ordinary user": {&acl.Policy{AllowUncovered: true}, false},
	} {
		t.Run(name, func(t *testing.T) {
			cfg := Config{Seed: 1, Nodes: 3, AMQP: true, HTTP: true, Adjust: func(c *server.Config) { c.Broker.Authorizer = setup.policy }}
			withHealthy(t, cfg, func(c amqpCluster) {
				c.createOn("alone", 3)
				fetch := kmsg.NewPtrFetchRequest()
				partition := kmsg.NewFetchRequestTopicPartition()
				id := c.Node(3).Local().Image().Topic("alone").ID
				fetch.Topics = []kmsg.FetchRequestTopic{{Topic: "alone", TopicID: id, Partitions: []kmsg.FetchRequestTopicPartition{partition}}}
				serves := func(software string) bool {
					resp, err := c.ask(3, software, fetch)
					return err == nil && resp.(*kmsg.FetchResponse).Topics[0].Partitions[0].ErrorCode == 0
				}
				c.isolate(c.Node(3))
				c.pass(sickAfter)
				for _, software := range []string{"apache-kafka-java", "fanfold"} {
					if serves(software) != setup.serves {
						c.t.Errorf("%s is served: %t", software, !setup.serves)
					}
				}
				if status := c.status(3); !namesProblem(status, c.Node(3), "cannot reach a majority") {
					c.t.Errorf("the problems are %v", status.Problems)
				}
				c.heal()
				c.pass(sickAfter)
				if !serves("apache-kafka-java") {
					c.t.Error("the node does not serve after its return")
				}
			})
		})
	}
}

func TestExpiredCertificateTakesOnlyAMinorityOutOfService(t *testing.T) {
	withHealthyCluster(t, func(c amqpCluster) {
		expire := func(id int32) {
			c.Node(id).Local().Findings().Add(finding.Source{Name: finding.Certificate, Check: func() []finding.Finding {
				return []finding.Finding{{Severity: finding.Problem, What: "its certificate has expired"}}
			}})
			c.pass(sickAfter)
		}
		expire(3)
		if !c.Node(1).Local().Alive(3) {
			c.t.Error("the node has left its peers, to which it cannot connect again")
		}
		if err := c.Node(3).Local().Ready(); err == nil || c.leads(3) > 0 || !namesProblem(c.status(1), c.Node(3), "certificate has expired") {
			c.t.Errorf("the node leads %d partitions, its readiness is %v, and the problems are %v", c.leads(3), err, c.status(1).Problems)
		}
		c.must(c.Node(1).Stop())
		c.pass(sickAfter)
		c.wantPublish(2, "jobs")
		c.must(c.Node(3).Local().Ready())
		c.heal()
		expire(2)
		for _, n := range c.nodes {
			c.must(n.Local().Ready())
		}
	})
}

// ask sends a request to a node, as a client with that software.
func (c amqpCluster) ask(node int32, software string, req kmsg.Request) (kmsg.Response, error) {
	client, err := kgo.NewClient(kgo.SeedBrokers(c.Address(node)), kgo.Dialer(c.ClientHost(1).Dialer()), kgo.SoftwareNameAndVersion(software, "2.12.0"))
	c.must(err)
	defer client.Close()
	return client.SeedBrokers()[0].Request(c.t.Context(), req)
}

// librdkafka tries another node if its connection ends before its first real request.
func TestNodeThatServesNothingTurnsLibrdkafkaAwayAtOnce(t *testing.T) {
	withHealthyCluster(t, func(c amqpCluster) {
		c.isolate(c.Node(3))
		c.pass(sickAfter)
		if _, err := c.ask(3, "librdkafka", kmsg.NewPtrDescribeClusterRequest()); err == nil || !c.servesKafka(3) {
			c.t.Errorf("librdkafka gets the error %v, and another client is served: %t", err, c.servesKafka(3))
		}
	})
}

func TestLibrdkafkaIsToldOfADeadNodeForLonger(t *testing.T) {
	withHealthyCluster(t, func(c amqpCluster) {
		jobs := kmsg.MetadataRequestTopic{Topic: new("jobs")}
		listed := func(software string, topics ...kmsg.MetadataRequestTopic) int {
			req := kmsg.NewPtrMetadataRequest()
			req.Topics = topics
			resp, err := c.ask(1, software, req)
			c.must(err)
			return len(resp.(*kmsg.MetadataResponse).Brokers)
		}
		c.Node(3).Kill(crashfs.DropAll, false)
		c.pass(8 * time.Second)
		if librdkafka, other := listed("librdkafka", jobs), listed("other", jobs); librdkafka != 3 || other != 2 || listed("librdkafka") != 2 {
			c.t.Errorf("librdkafka is told of %d nodes, of %d without a topic, and another client of %d", librdkafka, listed("librdkafka"), other)
		}
		c.pass(3 * time.Second)
		if nodes := listed("librdkafka", jobs); nodes != 2 {
			c.t.Errorf("librdkafka is still told of %d nodes", nodes)
		}
	})
}

func TestMetadataNamesNoReplicaOfANewTopicBeforeItLeads(t *testing.T) {
	withHealthyCluster(t, func(c amqpCluster) {
		for _, n := range c.nodes {
			n.disk.Slow(200 * time.Millisecond)
		}
		var creating sync.WaitGroup
		defer creating.Wait()
		creating.Go(func() { c.createOn("new", 3, 2, 1) })
		client := c.operator(2)
		for c.t.Context().Err() == nil {
			resp, err := client.SeedBrokers()[0].Request(c.t.Context(), kmsg.NewPtrMetadataRequest())
			c.must(err)
			for _, topic := range resp.(*kmsg.MetadataResponse).Topics {
				if p := topic.Partitions[0]; *topic.Topic == "new" && p.Leader >= 0 {
					if _, err := c.Node(p.Leader).Local().Replica(topic.TopicID, 0); err != nil || p.LeaderEpoch < 0 {
						c.t.Errorf("node %d is named in epoch %d, and its replica has the error %v", p.Leader, p.LeaderEpoch, err)
					}
					return
				}
			}
			c.pass(10 * time.Millisecond)
		}
	})
}
