package integration_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/auth/accesskey"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/auth/scram"
	"github.com/fanfold/fanfold/internal/auth/sigv4"
	"github.com/fanfold/fanfold/internal/server"
	"github.com/fanfold/fanfold/internal/wait"
)

// secured is a node with all protocols, logins and ACLs. It has the user root and the queue q.
type secured struct {
	*server.Server
	t    *testing.T
	root account
}

// account is a user with the password pw.
type account struct {
	*secured
	name, password string
	key            accesskey.Key
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func errOf[T any](_ T, err error) error { return err }

const patience = 30 * time.Second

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

func openSecured(t *testing.T, log slog.Handler) *secured {
	static := map[string]string{
		"listeners": "SASL_PLAINTEXT://127.0.0.1:0", "sasl.enabled.mechanisms": "SCRAM-SHA-256,PLAIN",
		"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"sqs.listener":          "127.0.0.1:0", "amqp.listener": "127.0.0.1:0",
		"offsets.topic.num.partitions": "1", "share.coordinator.state.topic.num.partitions": "1",
	}
	settings, err := configs.EffectiveBroker(configs.BrokerConfig{Static: static})
	check(t, err)
	settings.DataDir, settings.NodeID, settings.HTTPListen, settings.MemoryLimitBytes = t.TempDir(), 1, "127.0.0.1:0", 0
	s := &secured{t: t}
	s.Server, err = server.Open(t.Context(), server.ConfigOf(settings, static, "test", slog.New(log)))
	check(t, err)
	t.Cleanup(func() { check(t, s.Close(context.Background())) })
	check(t, s.WaitReady(t.Context()))
	s.root = s.user("root")
	wantText(t, s.root.http(http.MethodPut, "/v1/queues/q", ""), "201 ")
	return s
}

func (s *secured) propose(cmd cluster.Command) { check(s.t, errOf(s.Node.Propose(s.t.Context(), cmd))) }

// user makes a user who has all rights to all topics and groups.
func (s *secured) user(name string) account {
	a, salt := account{s, name, "pw", accesskey.New(name, time.Now())}, scram.NewSalt()
	credential := scram.NewCredential(scram.SHA256, scram.SaltedPassword(scram.SHA256, a.password, salt, 4096), salt, 4096)
	s.propose(&cluster.AlterUsers{Secret: "secret", Items: []cluster.UserChange{{Name: name, Mechanism: scram.SHA256, Credential: &credential}}})
	s.propose(&cluster.Define{ID: 1, Changes: []cluster.DefinitionChange{{Key: accesskey.Prefix + a.key.ID, Value: a.key.Stored()}}})
	a.rule(kmsg.ACLPermissionTypeAllow, acl.Topic, "*")
	a.rule(kmsg.ACLPermissionTypeAllow, acl.Group, "*")
	return a
}

func (a account) rule(permission kmsg.ACLPermissionType, kind acl.ResourceType, name string) {
	a.propose(&cluster.CreateACLs{Rules: []acl.Rule{{
		Type: kind, Name: name, Pattern: acl.Literal, Principal: principal.User(a.name), Host: "*", Operation: kmsg.ACLOperationAll, Permission: permission,
	}}})
}

func (a account) deny(kind acl.ResourceType, name string) {
	a.rule(kmsg.ACLPermissionTypeDeny, kind, name)
}

// remove deletes the user, and leaves its ACLs.
func (a account) remove() {
	a.propose(&cluster.AlterUsers{Secret: "secret", Items: []cluster.UserChange{{Name: a.name, Mechanism: scram.SHA256}}})
}

// roundTrip returns the status and the body of the answer, or an error's text.
func roundTrip(ctx context.Context, method, url, body string, prepare func(*http.Request)) string {
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return err.Error()
	}
	prepare(req)
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if err != nil {
		return err.Error()
	}
	return resp.Status + " " + string(answer)
}

func (a account) http(method, path, body string) string {
	return roundTrip(a.t.Context(), method, fmt.Sprint("http://", a.Web.Addr(), path), body, func(r *http.Request) { r.SetBasicAuth(a.name, a.password) })
}

// sqs calls an action on q.
func (a account) sqs(form string) string {
	return roundTrip(a.t.Context(), http.MethodPost, fmt.Sprint("http://", a.SQS.Addr(), "/000000000000/q"), form, func(r *http.Request) {
		sigv4.Sign(r, []byte(form), a.key.ID, a.key.Secret, "us-east-1", "sqs", time.Now())
	})
}

func (a account) amqpURL() string {
	return fmt.Sprint("amqp://", a.name, ":", a.password, "@", a.AMQP.Addr())
}

func openChannel(t *testing.T, url string) (_ *amqp.Channel, closed <-chan *amqp.Error) {
	conn, err := amqp.Dial(url)
	check(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	ch, err := conn.Channel()
	check(t, err)
	return ch, ch.NotifyClose(make(chan *amqp.Error, 1))
}

func (s *secured) kafka(login sasl.Mechanism) *kgo.Client {
	cl, err := kgo.NewClient(kgo.SeedBrokers(s.Broker.Addr("SASL_PLAINTEXT").String()), kgo.SASL(login), kgo.RequestRetries(0), kgo.DisableClientMetrics())
	check(s.t, err)
	s.t.Cleanup(cl.Close)
	return cl
}
