//go:build processes && unix

package main

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// The releases, besides those that proctest names, that clusters are upgraded from.
const (
	firstRelease   = "5d88dabfd094"
	queuesRelease  = "c8d568a22869" // it has queues and transactions, and no gateways
	tieringRelease = "3d7ba9822492" // it has schedules, pushes, backups and tiered storage
)

// TestRollingUpgrade restarts the nodes of the first release one by one with today's
// program, while clients write, read, list, trim, create and delete. Then users, ACLs and quotas
// are possible, and two more rounds switch security on. Nothing is lost, and afterwards the
// cluster serves queues, which the release does not have.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	longtest.OnlyLong(t, "it builds an old release")
	takeTurn(t)
	seed := longtest.Seed(t)
	f := newFleet(t, 3, "--set", "log.retention.check.interval.ms=100")
	f.startRelease(firstRelease)
	l := newLoad(t, f.target(), seed, plainTopic, rollsTopic, relaxedTopic, trimmedTopic)
	l.pace = 5
	l.begin()
	old := len(f.nodes)
	f.roll(l, func(s *server) {
		s.via = nil
		old--
	}, func(s *server) {
		if old > 0 {
			refusesSecurity(t, s.address)
		}
	})
	logins := f.switchSecurityOn(l)
	pause(l.life, 2*time.Second)
	f.checkLogins(logins)
	l.end()
	l.check()
	f.checkComplaints()
	f.servesQueue(l)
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

// changesOfSecurity are what older nodes could not follow in the metadata.
var changesOfSecurity = []change{
	{"correct horse\n", "user create alice"},
	{"", "quota set --user alice produce=100MiB"},
	{"", "acl add alice read topic " + plainTopic}, // when there is an authorizer
}

type change struct{ stdin, args string }

// awaitChange makes a change as soon as the cluster takes it: the feature level rises by itself.
func (f *fleet) awaitChange(c change) {
	f.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; pause(f.t.Context(), 100*time.Millisecond) {
		r := fanfold(f.t, c.stdin, append(strings.Fields(c.args), "--brokers", f.addresses[0])...)
		if r.status == exitOK {
			return
		}
		if time.Now().After(deadline) {
			f.t.Fatalf("%s: %s", c.args, r.stderr)
		}
	}
}

// refusesSecurity checks that a cluster with older nodes changes nothing of it, and says why.
func refusesSecurity(t *testing.T, address string) {
	t.Helper()
	for _, c := range changesOfSecurity {
		fail(t, exitFailed, "when every node runs the new release", c.stdin, append(strings.Fields(c.args), "--brokers", address)...)
	}
}

// switchSecurityOn makes a user with rights. Then the nodes get certificates, ACLs, and a second
// listener, where clients log in; and at last they refuse nodes without certificates. Clients of
// the first listener, who are super users, notice nothing. It returns the second listeners.
func (f *fleet) switchSecurityOn(l *load) (logins []string) {
	f.t.Helper()
	f.awaitChange(changesOfSecurity[0])
	f.awaitChange(changesOfSecurity[1])
	secrets := filepath.Join(f.root, "secrets")
	succeed(f.t, "", "cluster", "init-tls", secrets, "--nodes", "1,2,3", "--hosts", "localhost")
	f.roll(l, func(s *server) {
		address, err := proctest.FreeAddress()
		if err != nil {
			f.t.Fatal(err)
		}
		logins = append(logins, address)
		own := filepath.Join(secrets, fmt.Sprintf("node-%d", len(logins)))
		s.args = append(s.args, "--listen", s.address+",SASL_SSL://"+address, "--peer-tls", own, "--set", "peer.tls.required=false",
			"--set", "ssl.keystore.location="+filepath.Join(own, "tls.crt"), "--set", "ssl.key.location="+filepath.Join(own, "tls.key"),
			"--set", "authorizer.class.name=StandardAuthorizer", "--set", "super.users=User:ANONYMOUS")
	}, nil)
	f.awaitChange(changesOfSecurity[2])
	f.roll(l, func(s *server) { s.args = append(s.args, "--set", "peer.tls.required=true") }, nil)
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
	released := proctest.ReleaseBinary(f.t, commit)
	for _, s := range f.nodes {
		s.via = []string{"sh", "-c", `shift; exec "$0" "$@"`, released} // without this program's name
	}
	f.start()
}

// servesQueue has a share group accept records, as soon as the feature level lets it.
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
