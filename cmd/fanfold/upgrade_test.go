//go:build processes && unix

package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// The commits of the old releases that proctest does not name.
const (
	firstRelease   = "5d88dabfd094" // 0.1 has only topics and consumer groups
	queuesRelease  = "c8d568a22869" // 0.2 adds queues and transactions
	tieringRelease = "3d7ba9822492" // 0.4 adds schedules, pushes, backups and tiered storage
)

// The feature levels of the old releases.
const (
	queuesReleaseLevel   = 4
	gatewaysReleaseLevel = 7
	tieringReleaseLevel  = 10
)

// TestRollingUpgrade restarts the nodes of the last release one by one with today's program, under the load
// that upgradeWithQueues describes.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	longtest.FromCI(t, "it builds the last release")
	upgradeWithQueues(t, upgrade{release: proctest.LastRelease, level: proctest.LastReleaseLevel, rolling: true})
}

// TestRollingUpgradeSkipsARelease rolls from 0.5, 0.6 and 0.7. Today's nodes still serve at their feature levels,
// so they do not refuse to join such clusters.
func TestRollingUpgradeSkipsARelease(t *testing.T) {
	t.Parallel()
	longtest.FromCI(t, "it builds an old release")
	t.Run("0.7", func(t *testing.T) {
		upgradeWithQueues(t, upgrade{release: proctest.ResultsRelease, level: proctest.ResultsReleaseLevel, rolling: true})
	})
	t.Run("0.6", func(t *testing.T) {
		upgradeWithQueues(t, upgrade{release: proctest.HistoriesRelease, level: proctest.HistoriesReleaseLevel, rolling: true})
	})
	t.Run("0.5", func(t *testing.T) {
		upgradeWithQueues(t, upgrade{release: proctest.MirrorsRelease, level: proctest.MirrorsReleaseLevel, rolling: true})
	})
}

// TestUpgradeByFullRestart upgrades clusters that are older than the last release:
// all nodes stop, and then all start with today's program. Clients keep running throughout.
func TestUpgradeByFullRestart(t *testing.T) {
	t.Parallel()
	t.Run("0.7", func(t *testing.T) {
		longtest.OnlyLong(t, "it builds an old release")
		upgradeWithQueues(t, upgrade{release: proctest.ResultsRelease, level: proctest.ResultsReleaseLevel})
	})
	t.Run("0.6", func(t *testing.T) {
		longtest.OnlyLong(t, "it builds an old release")
		upgradeWithQueues(t, upgrade{release: proctest.HistoriesRelease, level: proctest.HistoriesReleaseLevel})
	})
	t.Run("0.5", func(t *testing.T) {
		longtest.OnlyLong(t, "it builds an old release")
		upgradeWithQueues(t, upgrade{release: proctest.MirrorsRelease, level: proctest.MirrorsReleaseLevel})
	})
	t.Run("0.4", func(t *testing.T) {
		longtest.OnlyLong(t, "it builds an old release")
		upgradeWithQueues(t, upgrade{release: tieringRelease, level: tieringReleaseLevel})
	})
	t.Run("0.3", func(t *testing.T) {
		// This is the newest release whose queues have to be migrated to metadata entries.
		longtest.FromCI(t, "it builds an old release")
		upgradeWithQueues(t, upgrade{release: proctest.GatewaysRelease, level: gatewaysReleaseLevel})
	})
	t.Run("0.2", func(t *testing.T) {
		longtest.OnlyLong(t, "it builds an old release")
		upgradeWithQueues(t, upgrade{release: queuesRelease, level: queuesReleaseLevel})
	})
	t.Run("0.1", func(t *testing.T) {
		longtest.OnlyLong(t, "it builds an old release")
		upgradeFirstRelease(t)
	})
}

// upgradeFirstRelease upgrades while clients write, read, list, trim, create and delete. Two rolling restarts
// then switch security on. Nothing is lost, and the cluster serves queues, which the release does not have.
func upgradeFirstRelease(t *testing.T) {
	takeTurn(t)
	seed := longtest.Seed(t)
	f := newFleet(t, 3, "--set", "log.retention.check.interval.ms=100")
	f.startRelease(firstRelease)
	l := newLoad(t, f.target(), seed, plainTopic, rollsTopic, relaxedTopic, trimmedTopic)
	l.pace = 5
	l.begin()
	f.upgradeByFullRestart(l)
	logins := f.switchSecurityOn(l)
	pause(l.life, 2*time.Second)
	f.checkLogins(logins)
	l.end()
	l.check()
	f.checkComplaints()
	f.servesQueue(l)
}

// upgradeByFullRestart stops all nodes, and starts them with today's program. The first node is killed, so
// today's program has to recover from a crash of the old release, and that node may lack the newest records.
func (f *fleet) upgradeByFullRestart(l *load) {
	f.t.Helper()
	pause(l.life, 2*time.Second) // as in roll, the load runs for a while before the restart
	f.nodes[0].Kill()
	for _, s := range f.nodes[1:] {
		if err := s.Terminate(); err != nil {
			f.t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(f.t.Context(), readyWithin)
	defer cancel()
	for _, s := range f.nodes[1:] {
		if status, err := s.Wait(ctx); status != exitOK || err != nil {
			f.t.Fatalf("after SIGTERM: status %d, %v; stderr %s", status, err, s.Stderr())
		}
	}

	for _, s := range f.nodes {
		s.via = nil
		s.launch()
	}
	f.awaitInSync()
}

// roll restarts one node after the other, each when all are in sync. change comes before a node's
// start, and check, which may be nil, when it is in sync.
func (f *fleet) roll(l *load, change, check func(*server)) {
	f.t.Helper()
	for i, s := range f.nodes {
		pause(l.life, 2*time.Second)
		took := s.stop()
		change(s)
		s.launch()
		f.awaitInSync()
		f.t.Logf("node %d is back; it stopped within %v", i+1, took)
		if check != nil {
			check(s)
		}
	}
}

// awaitChange runs a command until it succeeds, because a leader may still be moving after a restart.
func (f *fleet) awaitChange(stdin, args string) {
	f.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; pause(f.t.Context(), 100*time.Millisecond) {
		r := fanfold(f.t, stdin, append(strings.Fields(args), "--brokers", f.addresses[0])...)
		if r.status == exitOK {
			return
		}
		if time.Now().After(deadline) {
			f.t.Fatalf("%s: %s", args, r.stderr)
		}
	}
}

// switchSecurityOn makes a user with rights. Then the nodes get certificates, ACLs, and a second
// listener, where clients log in; and at last they refuse nodes without certificates. Clients of
// the first listener, who are super users, notice nothing. It returns the second listeners.
func (f *fleet) switchSecurityOn(l *load) (logins []string) {
	f.t.Helper()
	f.awaitChange("correct horse\n", "user create alice")
	f.awaitChange("", "quota set --user alice produce=100MiB")
	secrets := filepath.Join(f.root, "secrets")
	succeed(f.t, "", "cluster", "init-tls", secrets, "--nodes", "1,2,3", "--hosts", "localhost")
	f.roll(l, func(s *server) {
		address, err := proctest.FreeAddress()
		if err != nil {
			f.t.Fatal(err)
		}
		logins = append(logins, address)
		own := filepath.Join(secrets, fmt.Sprintf("node-%d", len(logins)))
		s.args = append(s.args, "--secure=new", "--listen", s.address+",SASL_SSL://"+address, "--peer-tls", own, "--set=peer.tls.required=false",
			"--set", "ssl.keystore.location="+filepath.Join(own, "tls.crt"), "--set", "ssl.key.location="+filepath.Join(own, "tls.key"),
			"--set", "authorizer.class.name=StandardAuthorizer", "--set", "super.users=User:ANONYMOUS")
	}, nil)
	f.awaitChange("", "acl add alice read topic "+plainTopic) // this needs the authorizer
	f.roll(l, func(s *server) {
		s.args = slices.DeleteFunc(s.args, func(arg string) bool { return arg == "--set=peer.tls.required=false" })
	}, nil)
	return logins
}

// checkLogins has the user log in at each node, and do what the ACLs allow.
func (f *fleet) checkLogins(logins []string) {
	f.t.Helper()
	file := password(f.t, "correct horse")
	for _, address := range logins {
		as := []string{"--brokers", address, "--user", "alice", "--password-file", file, "--tls-ca", filepath.Join(f.root, "secrets", "ca.crt")}
		if out := succeed(f.t, "", append([]string{"consume", plainTopic, "-n", "10"}, as...)...); out == "" {
			f.t.Errorf("alice reads nothing at %s", address)
		}
		if r := fanfold(f.t, "x\n", append([]string{"produce", plainTopic}, as...)...); !strings.Contains(r.stderr, "AUTHORIZATION_FAILED") {
			f.t.Errorf("alice writes at %s: %+v", address, r)
		}
	}
}

// startRelease starts all nodes with the program of a release. A node gets today's program at its next
// start after its via is set to nil.
func (f *fleet) startRelease(commit string) {
	f.t.Helper()
	for _, s := range f.nodes {
		s.via = viaRelease(f.t, commit)
	}
	f.start()
}

// viaRelease returns the value of server.via with which a node runs the program of a release.
func viaRelease(t *testing.T, commit string) []string {
	t.Helper()
	return []string{"sh", "-c", `shift; exec "$0" "$@"`, proctest.ReleaseBinary(t, commit)} // without this program's name
}

// servesQueue has a share group accept records.
func (f *fleet) servesQueue(l *load) {
	f.t.Helper()
	f.createTopic(jobsTopic, 1)
	f.createTopic(jobsLetters, 1, "errors.deadletterqueue.group.enable", "true")
	l.configureJobs()
	const jobs = 100
	producer := f.client(kgo.DefaultProduceTopic(jobsTopic))
	for i := range jobs {
		if err := producer.ProduceSync(f.t.Context(), kgo.StringRecord(fmt.Sprint(i))).FirstErr(); err != nil {
			f.t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(f.t.Context(), time.Minute)
	defer cancel()
	worker, got := f.client(kgo.ConsumeTopics(jobsTopic), kgo.ShareGroup(jobsGroup)), map[string]bool{}
	for len(got) < jobs && ctx.Err() == nil {
		records := worker.PollFetches(ctx).Records()
		for _, r := range records {
			got[string(r.Value)] = true
		}
		worker.MarkAcks(kgo.AckAccept, records...)
		if err := worker.FlushAcks(ctx); err != nil {
			f.t.Fatal(err)
		}
	}
	if len(got) != jobs {
		f.t.Errorf("a worker got %d of %d jobs within a minute", len(got), jobs)
	}
}
