//go:build processes && unix

package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/accesskey"
	"github.com/fanfold/fanfold/internal/auth/sigv4"
	"github.com/fanfold/fanfold/internal/testing/libload"
)

const soakPassword = "password-of-the-soak"

// soakRights returns the users of a soak, each with the arguments of `acl add` for what it does and no more.
// The administrator only creates topics, sets their configs, adds partitions, moves leaders, and checks.
func soakRights() map[string][]string {
	const replies = "create topic amq.gen-*" // each AMQP connection declares such a queue
	rights := map[string][]string{
		"publisher": {replies}, "worker": {replies, "--producer " + libload.Invoices},
		"operator":    {replies, "read topic amq.fanout", "write topic dead-*", "write topic " + libload.Prefix + "dead", "write,delete topic passing-*", "delete topic dlq.passing-*"},
		"streamer":    {"read,write topic " + plainTopic},
		"member":      {"read,write topic " + groupTopic, "read group eager", "read group cooperative", "read group static", "read group consumer"},
		"copier":      {"read,write topic " + copyFrom, "read,write topic " + copyTo, "read group " + copyGroup, "write transactional-id copier-*"},
		"visitor":     {"read,write topic " + visitsTopic, "read group visitor-*", "write transactional-id visitor-*"},
		"notifier":    {"create,read,write topic " + eventsTopic, "write topic " + pushQueue},
		"task-caller": {"--producer " + doubleTask.Queue, "--observer " + doubleTask.Queue},
		"task-worker": {"--worker " + doubleTask.Queue},
		"scheduler":   {"read,write topic " + ticksQueue},
		"archivist":   {"read,write topic " + archiveTopic},
		"backup":      {"alter cluster"},
		"viewer":      {"describe cluster", "read,describe-configs topic *", "describe,describe-configs group *", "describe transactional-id *"},
	}
	for _, queues := range []string{"kafka", "http*", "sqs*", "amqp", "dead-*", passingPrefix + "*", libload.Prefix + "*"} {
		rights["operator"] = append(rights["operator"], "--operator "+queues)
		rights["worker"] = append(rights["worker"], "--worker "+queues)
		if queues != "dead-*" {
			rights["publisher"] = append(rights["publisher"], "--producer "+queues)
		}
	}
	return rights
}

// soakLogins is what clients need for a secured cluster.
type soakLogins struct {
	authority, passwordFile string
	tls                     *tls.Config
	keys                    map[string]accesskey.Key // by user
}

func trusting(authority string) (*tls.Config, error) {
	pem, err := os.ReadFile(authority)
	config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "localhost", MinVersion: tls.VersionTLS12}
	config.RootCAs.AppendCertsFromPEM(pem)
	return config, err
}

func soakLogin(config *tls.Config, user string) []kgo.Opt {
	return []kgo.Opt{kgo.DialTLSConfig(config), kgo.SASL(scram.Auth{User: user, Pass: soakPassword}.AsSha512Mechanism())}
}

// secure gives TLS, logins and ACLs to all ports of the nodes, which are not started yet.
func (s *soak) secure() {
	t, secrets := s.fleet.t, filepath.Join(s.fleet.root, "secrets")
	succeed(t, "", "cluster", "init-tls", secrets, "--nodes", "1,2,3", "--hosts", "localhost,127.0.0.1")
	l := &soakLogins{authority: filepath.Join(secrets, "ca.crt"), passwordFile: password(t, soakPassword), keys: map[string]accesskey.Key{}}
	var err error
	if l.tls, err = trusting(l.authority); err != nil {
		t.Fatal(err)
	}
	for i, node := range s.fleet.nodes {
		own := filepath.Join(secrets, fmt.Sprint("node-", i+1))
		node.args = append(node.args, "--secure", "--admin-password-file", l.passwordFile, "--peer-tls", own, "--set=http.login.required=true")
		for _, port := range []string{"http", "sqs", "amqp"} { // on loopback, --secure leaves them without TLS
			node.args = append(node.args,
				"--set="+port+".ssl.keystore.location="+filepath.Join(own, "tls.crt"),
				"--set="+port+".ssl.key.location="+filepath.Join(own, "tls.key"))
		}
	}
	s.logins, s.fleet.login, s.web.TLSClientConfig = l, soakLogin(l.tls, "admin"), l.tls.Clone()
}

// createUsers returns when every node knows all users and rights.
func (s *soak) createUsers() {
	login := admin.Security{TLS: s.logins.tls, User: "admin", Password: soakPassword}
	c, err := admin.Connect(s.life, admin.Options{Brokers: s.fleet.addresses, Timeout: soakStall, Version: "test", Security: login})
	if err != nil {
		s.t.Fatal(err)
	}
	defer c.Close()
	for user, rights := range soakRights() {
		s.require("create "+user, func() error { return admin.CreateUser(s.life, c, user, soakPassword) })
		s.require("create the key of "+user, func() (err error) {
			s.logins.keys[user], err = admin.CreateAccessKey(s.life, c, user)
			return err
		})
		for _, right := range rights {
			s.require("grant "+right, func() error { return s.commandAs("admin", strings.Fields("acl add "+user+" "+right)...) })
		}
	}
	// Nodes apply metadata in order, so one that knows this topic knows the rest.
	s.fleet.createTopic(visitsTopic, 1)
	for _, id := range s.fleet.members() {
		s.require("spread the rights", func() error {
			known, err := s.fleet.metadata(s.life, s.chaos.client, id)
			if err == nil && !slices.ContainsFunc(known.Topics, func(t kmsg.MetadataResponseTopic) bool { return *t.Topic == visitsTopic }) {
				err = fmt.Errorf("node %d is behind", id)
			}
			return err
		})
	}
	if err := s.commandAs("publisher", "topic", "create", "forbidden"); err == nil || !strings.Contains(err.Error(), "AUTHORIZATION_FAILED") {
		s.t.Fatalf("a user without the right creates a topic: %v", err)
	}
}

// as returns how a user reaches the cluster by Kafka's protocol.
func (s *soak) as(user string) *access {
	a := s.fleet.access
	if s.logins != nil {
		a.login = soakLogin(s.logins.tls, user)
	}
	return &a
}

// commandAs runs the command line.
func (s *soak) commandAs(user string, args ...string) error {
	return s.commandWithin(callWithin, user, args...)
}

func (s *soak) commandWithin(limit time.Duration, user string, args ...string) error {
	ctx, cancel := context.WithTimeout(s.life, limit)
	defer cancel()
	args = append(args, "--brokers", strings.Join(s.fleet.addresses, ","))
	if l := s.logins; l != nil {
		args = append(args, "--login", user, "--password-file", l.passwordFile, "--tls-ca", l.authority)
	}
	var out, stderr bytes.Buffer
	if run(ctx, args, strings.NewReader(""), &out, &stderr) == exitOK {
		return nil
	}
	if !strings.Contains(stderr.String(), mustUpgrade) {
		return errors.New(out.String() + stderr.String())
	}
	if text, err := exec.CommandContext(ctx, s.oldCommandLine, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, text)
	}
	return nil
}

// webAs returns a transport for HTTP and SQS. For a secured cluster it changes to https, and logs in.
func (s *soak) webAs(user string) http.RoundTripper {
	if s.logins == nil {
		return s.web
	}
	return webLogin{via: s.web, user: user, key: s.logins.keys[user]}
}

type webLogin struct {
	via  http.RoundTripper
	user string
	key  accesskey.Key
}

func (l webLogin) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Scheme = "https"
	if r.Header.Get("X-Amz-Target") == "" {
		r.SetBasicAuth(l.user, soakPassword)
		return l.via.RoundTrip(r)
	}
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, err
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	sigv4.Sign(r, body, l.key.ID, l.key.Secret, "us-east-1", "sqs", time.Now())
	return l.via.RoundTrip(r)
}
