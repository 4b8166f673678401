//go:build ci || processes

package gateways_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"go.uber.org/goleak"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/server"
	"github.com/fanfold/fanfold/internal/testing/proctest"
	"github.com/fanfold/fanfold/internal/testing/servertest"
	"github.com/fanfold/fanfold/internal/wait"
)

func TestMain(m *testing.M) {
	proctest.Main(func() { fmt.Fprintln(os.Stderr, serve(os.Args[1])) })
	goleak.VerifyTestMain(m)
}

// serve runs a node with the default limits, and prints its addresses.
func serve(dir string) error {
	static := map[string]string{"listeners": "PLAINTEXT://127.0.0.1:0", "sqs.listener": "127.0.0.1:0", "amqp.listener": "127.0.0.1:0"}
	static["push.allowed.hosts"] = "127.0.0.1"
	settings, err := configs.EffectiveBroker(configs.BrokerConfig{Static: static})
	if err != nil {
		return err
	}
	settings.DataDir, settings.NodeID, settings.HTTPListen = dir, 1, "127.0.0.1:0"
	s, err := server.Open(context.Background(), server.ConfigOf(settings, static, "test", slog.New(slog.DiscardHandler)))
	if err != nil {
		return err
	}
	if err := s.WaitReady(context.Background()); err != nil {
		return err
	}
	fmt.Println(s.Web.Addr(), s.SQS.Addr(), s.AMQP.Addr(), s.Broker.Addr("PLAINTEXT"))
	select {}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func errOf[T any](_ T, err error) error { return err }

const patience = time.Minute

func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(patience); !ok(); wait.For(t.Context(), 5*time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%s: not within %v", what, patience)
		}
	}
}

// wantText checks that an answer or an error has all of some texts.
func wantText(t *testing.T, got any, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(fmt.Sprint(got), text) {
			t.Fatalf("got %.500v; want %q", got, text)
		}
	}
}

func next[T any](t *testing.T, from <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-time.After(patience):
		t.Fatal("nothing has arrived")
	}
	return value
}

// testNode is a node on loopback, with an audit log.
type testNode struct {
	servertest.Server
	t     *testing.T
	url   string // of the HTTP port
	audit string // the file of the audit log
}

// startNode starts a node with more settings. change may be nil.
func startNode(t *testing.T, static map[string]string, change func(*server.Config)) *testNode {
	t.Helper()
	cfg := servertest.Config(t, static)
	cfg.AuditFile = filepath.Join(t.TempDir(), "audit.log")
	if change != nil {
		change(&cfg)
	}
	n := &testNode{Server: servertest.Start(t, cfg), t: t, audit: cfg.AuditFile}
	n.url = fmt.Sprint("http://127.0.0.1:", n.Web.Addr().(*net.TCPAddr).Port)
	return n
}

const authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"

var (
	withPasswords = map[string]string{"listeners": "SASL_PLAINTEXT://127.0.0.1:0", "sasl.enabled.mechanisms": "SCRAM-SHA-256"}
	withACLs      = with(withPasswords, "authorizer.class.name", authorizer)
)

// with returns a copy of some settings with more, which are given as names and values.
func with(first map[string]string, more ...string) map[string]string {
	all := map[string]string{}
	maps.Copy(all, first)
	for pair := range slices.Chunk(more, 2) {
		all[pair[0]] = pair[1]
	}
	return all
}

// seemsPublic is a listener on loopback that says it is open to other machines.
type seemsPublic struct{ net.Listener }

func (l seemsPublic) Addr() net.Addr {
	return &net.TCPAddr{IP: net.IPv4zero, Port: l.Listener.Addr().(*net.TCPAddr).Port}
}

// newRequest returns a request with headers, which are given as names and values.
func newRequest(t *testing.T, method, url, body string, headers ...string) *http.Request {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	must(t, err)
	for pair := range slices.Chunk(headers, 2) {
		req.Header.Set(pair[0], pair[1])
	}
	if host := req.Header.Get("Host"); host != "" {
		req.Host = host
	}
	return req
}

// tryRequest sends a request on a connection of its own, and reads the whole answer. It follows no redirect.
func tryRequest(req *http.Request) (_ *http.Response, body string, _ error) {
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return nil, "", err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	return resp, string(b), err
}

// sendRequest is tryRequest for a request that must get an answer.
func sendRequest(t *testing.T, req *http.Request) (_ *http.Response, body string) {
	t.Helper()
	resp, body, err := tryRequest(req)
	must(t, err)
	return resp, body
}

// openChannel opens an AMQP connection with one channel.
func openChannel(t *testing.T, url string) (_ *amqp.Channel, closed <-chan *amqp.Error) {
	t.Helper()
	conn, err := amqp.Dial(url)
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() }) // a test may have failed it
	ch, err := conn.Channel()
	must(t, err)
	return ch, ch.NotifyClose(make(chan *amqp.Error, 1))
}
