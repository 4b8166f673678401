//go:build processes && linux

package alarms

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/broker"
	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/auth/scram"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/server"
	"github.com/fanfold/fanfold/internal/testing/alerttest"
	"github.com/fanfold/fanfold/internal/testing/certtest"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
	"github.com/fanfold/fanfold/internal/testing/storetest"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	password = "password-of-the-test" // of all users
	listener = "SASL_SSL"

	// longestWait replaces the longer waiting times of the rules, which reach a week.
	longestWait = 5 * time.Minute
)

// stage is a secured cluster with its operator and its monitoring. Rig.Client is the operator's.
type stage struct {
	*simrig.Rig
	monitor *alerttest.Monitor
	log     *warnings
	disks   disks
	store   *storetest.Store // of tiered storage

	authority   *certtest.Authority
	clientCA    *certtest.Authority // the AMQP port trusts it, if setup.clientCA is set
	secrets     string              // the directory of fanfold cluster init-tls
	certificate string              // the file of the Kafka listeners. The other ports have another
	tls         *tls.Config
	web         *http.Transport

	leaksConnections atomic.Bool // post opens a connection for each request, and leaves it open
}

// setup describes a cluster. The zero value is three nodes of this release that have had a backup.
type setup struct {
	alone          bool // there is one node, which is simulated much faster
	noBackup       bool
	clientCA       bool
	featureLevel   uint16 // the highest that the nodes offer at first; 0: all
	maxConnections int    // 0: the default
	maxOpenFiles   int    // limits the connections of all ports together; 0: no limit
	job            string // the name of the scrape job; empty: the one that the rules expect
	static         map[string]string
}

// simulate calls test in virtual time, with a healthy cluster.
func simulate(t *testing.T, setup setup, test func(*stage)) {
	t.Helper()
	alerttest.Require(t)
	if simtest.FranzMutexesStopTime {
		t.Skip("franz-go's groups and transactions run in virtual time only with the build tag synctests")
	}
	synctest.Test(t, func(t *testing.T) {
		s := &stage{log: &warnings{}, store: storetest.New(), authority: certtest.NewAuthority(t), clientCA: certtest.NewAuthority(t), secrets: t.TempDir()}
		s.certificate = s.authority.Issue(t, pkix.Name{CommonName: "node"})
		s.tls = s.authority.Client(t, "")
		cfg := s.config(t, setup)
		s.Rig = &simrig.Rig{T: t, Nodes: int32(cfg.Nodes), Cluster: simtest.New(cfg)}
		for id := range s.Nodes {
			s.Node(id + 1).MaxFeatureLevel = setup.featureLevel
		}
		t.Cleanup(s.Stop)
		s.web = &http.Transport{DialContext: s.dial, TLSClientConfig: s.tls, MaxIdleConnsPerHost: 16}
		t.Cleanup(s.web.CloseIdleConnections)
		s.Must(s.Start())
		s.createUsers()
		if !setup.noBackup {
			s.backUp()
		}
		s.monitor = alerttest.Start(t, alerttest.Config{Targets: s.targets(cmp.Or(setup.job, "fanfold")), LongestWait: longestWait})
		test(s)
	})
}

// config secures all ports as `fanfold serve --secure` does, and undoes the simulation's extreme settings.
func (s *stage) config(t *testing.T, setup setup) simtest.Config {
	cfg := simtest.Config{
		Seed: longtest.Seed(t), Nodes: 3, Secrets: s.secrets, Store: s.store, Trace: simtest.NewTrace(s.log),
		HTTP: true, SQS: true, AMQP: true, Metrics: true, Space: s.disks.space, FS: s.disks.wrap,
	}
	if setup.alone {
		cfg.Nodes = 1
	}
	cfg.Static = map[string]string{
		"log.wal.bytes": "", "log.roll.ms": "", "log.cleaner.backoff.ms": "", "log.cleaner.delete.retention.ms": "",
		"transaction.state.log.min.isr": "", "transaction.abort.timed.out.transaction.cleanup.interval.ms": "",
		"cluster.seeds":                "10.0.0.1:9093,10.0.0.2:9093,10.0.0.3:9093", // the status reads the setting
		"offsets.topic.num.partitions": "3",
		"min.insync.replicas":          strconv.Itoa(min(2, cfg.Nodes)),
	}
	if setup.alone {
		delete(cfg.Static, "cluster.seeds")
	}
	maps.Copy(cfg.Static, setup.static)
	other := s.authority.Issue(t, pkix.Name{CommonName: "node"})
	cfg.Adjust = func(c *server.Config) {
		c.Node.MaxOpenFiles = 1000
		c.Broker.MaxConnections = setup.maxConnections
		c.Broker.MaxOpenFiles = cmp.Or(setup.maxOpenFiles, c.Broker.MaxOpenFiles)
		c.Broker.Authorizer = &acl.Policy{SuperUsers: map[principal.Principal]bool{principal.User("admin"): true}}
		c.Broker.Listeners[0].Security = configs.Listener{Protocol: listener, Keystore: s.certificate, Mechanisms: []string{"SCRAM-SHA-256"}}
		c.Broker.Listeners[0].Name = listener
		c.Node.Listeners[0].Name = broker.AdvertisedListener(listener)
		c.AnonymousAPI = false
		c.Web.Login = true
		c.Web.Keystore = other
		c.Gateways.SQS = configs.GatewayPort{Keystore: other}
		c.Gateways.AMQP = configs.GatewayPort{Keystore: other}
		if setup.clientCA {
			c.Gateways.AMQP.Truststore = s.clientCA.File
		}
	}
	return cfg
}

// createUsers creates admin, and app for the applications.
func (s *stage) createUsers() {
	salt := scram.NewSalt()
	credential := scram.NewCredential(scram.SHA256, scram.SaltedPassword(scram.SHA256, password, salt, scram.MinIterations), salt, scram.MinIterations)
	create := &cluster.AlterUsers{Secret: "secret", Items: []cluster.UserChange{{Name: "admin", Mechanism: scram.SHA256, Credential: &credential}}}
	s.Await("the administrator exists", func() bool {
		local := s.Node(1).Local()
		if local == nil {
			return false
		}
		_, err := local.Propose(s.T.Context(), create)
		return err == nil
	})
	s.Pass(5 * time.Second) // all nodes learn of the user
	s.Client = s.connect("admin")
	s.createUser("app")
}

// createUser creates a user who may do everything with topics, groups and transactions.
func (s *stage) createUser(name string) {
	s.Must(admin.CreateUser(s.T.Context(), s.Client, name, password))
	var rights []admin.ACLWords
	for _, kind := range []string{"topic", "group", "transactional-id"} {
		rights = append(rights, admin.ACLWords{User: name, Operations: "all", Type: kind, Name: "*"})
	}
	rules, err := admin.RulesOf(rights)
	s.Must(err)
	s.Must(admin.CreateACLs(s.T.Context(), s.Client, rules))
	s.Pass(time.Second)
}

func (s *stage) backUp() {
	s.T.Helper()
	_, err := s.CreateBackup(storetest.New(), backup.CreateOptions{})
	s.Must(err)
}

func (s *stage) targets(job string) (all []alerttest.Target) {
	for id := range s.Nodes {
		metrics := url.URL{Scheme: "https", User: url.UserPassword("admin", password), Host: s.address(id+1, simtest.HTTPPort), Path: "/metrics"}
		all = append(all, alerttest.Target{Job: job, Instance: fmt.Sprint("node", id+1), URL: metrics.String(), Via: s.web})
	}
	return all
}

func (s *stage) address(node int32, port int) string {
	return net.JoinHostPort(s.Net.Host(int(node)).IP(), strconv.Itoa(port))
}

// dial gives up as the real dialer does. A machine without power never responds.
func (s *stage) dial(ctx context.Context, network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return s.ClientHost(1).Dialer()(ctx, network, address)
}

func (s *stage) dialTLS(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := s.dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	// A handshake that the first read begins would hold a sync.Mutex against the first write, which stops virtual time.
	secured := tls.Client(conn, s.tls)
	if err := secured.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return secured, nil
}

func (s *stage) options(user string) admin.Options {
	login := admin.Security{TLS: s.tls, User: user, Password: password}
	return admin.Options{Brokers: s.Addresses(), Timeout: 30 * time.Second, Version: "test", Dial: s.dial, Security: login}
}

// connect returns a Kafka client, which is closed at the end of the test.
func (s *stage) connect(user string, opts ...kgo.Opt) *admin.Client {
	s.T.Helper()
	c, err := admin.Connect(s.T.Context(), s.options(user), opts...)
	s.Must(err)
	s.T.Cleanup(c.Close)
	return c
}

// background calls run in a goroutine. Its context ends when stop is called, or with the test.
func (s *stage) background(run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(s.T.Context())
	var running sync.WaitGroup
	running.Go(func() { run(ctx) })
	stop = func() {
		cancel()
		running.Wait()
	}
	s.T.Cleanup(stop)
	return stop
}

// repeat calls do in the background, with a pause before each call. Like an application, it outlasts errors.
func (s *stage) repeat(pause time.Duration, do func(context.Context) error) (stop func()) {
	return s.background(func(ctx context.Context) {
		var last string
		for wait.For(ctx, pause) {
			if err := do(ctx); err != nil && !errors.Is(err, context.Canceled) && err.Error() != last {
				last = err.Error()
				s.T.Logf("%s a client: %v", time.Now().UTC().Format(time.TimeOnly), err)
			}
		}
	})
}

// disks has the faults of disks that simtest.Disk lacks. They affect all nodes.
type disks struct {
	full   atomic.Bool
	refuse atomic.Pointer[string] // files with this text in their paths cannot be created
	files  sync.Map               // has the vfs.FS of each node, by its id
}

func (d *disks) space(string) (total, free int64, err error) {
	const size = 100 << 30
	if d.full.Load() {
		return size, 1 << 20, nil
	}
	return size, size / 2, nil
}

func (d *disks) wrap(node int32, files vfs.FS) vfs.FS {
	d.files.Store(node, files)
	return crashfs.NewErrors(files, func(op crashfs.Op) error {
		if text := d.refuse.Load(); text != nil && op.Kind == crashfs.OpCreate && strings.Contains(op.Path, *text) {
			return syscall.EACCES
		}
		return nil
	})
}

// warnings collects the warnings and errors in a trace.
type warnings struct {
	mu    sync.Mutex
	lines []string
}

func (w *warnings) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if text := string(line); strings.Contains(text, ": WARN ") || strings.Contains(text, ": ERROR ") {
		w.lines = append(w.lines, strings.TrimSpace(text))
	}
	return len(line), nil
}

// take returns the lines since the last call.
func (w *warnings) take() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	lines := w.lines
	w.lines = nil
	return lines
}
