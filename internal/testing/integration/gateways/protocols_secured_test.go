//go:build ci || processes

package gateways_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/accesskey"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/scram"
	"github.com/fanfold/fanfold/internal/auth/sigv4"
	"github.com/fanfold/fanfold/internal/server"
)

// secured is a node with all protocols, logins and ACLs. It has the user root and the queue q.
type secured struct {
	*testNode
	root account
}

// account is a user with the password pw.
type account struct {
	*secured
	name, password string
	key            accesskey.Key
}

func openSecured(t *testing.T, log slog.Handler) *secured {
	static := with(withACLs, "sasl.enabled.mechanisms", "SCRAM-SHA-256,PLAIN", "sqs.listener", "127.0.0.1:0", "amqp.listener", "127.0.0.1:0")
	s := &secured{testNode: startNode(t, static, func(cfg *server.Config) {
		cfg.Logger = slog.New(log)
	})}
	s.root = s.user("root")
	wantText(t, s.root.http(http.MethodPut, "/v1/queues/q", ""), "201 ")
	return s
}

// user makes a user who has all rights to all topics and groups.
func (s *secured) user(name string) account {
	s.SetPassword(name, "pw")
	s.Allow(name, acl.All, acl.Topic, "*")
	s.Allow(name, acl.All, acl.Group, "*")
	return account{s, name, "pw", s.NewAccessKey(name)}
}

func (a account) deny(kind acl.ResourceType, name string) {
	a.Deny(a.name, acl.All, kind, name)
}

// remove deletes the user, and leaves its ACLs.
func (a account) remove() {
	a.Propose(&cluster.AlterUsers{Secret: "secret", Items: []cluster.UserChange{{Name: a.name, Mechanism: scram.SHA256}}})
}

// roundTrip returns the status and the body of the answer, or an error's text.
func roundTrip(ctx context.Context, method, url, body string, prepare func(*http.Request)) string {
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return err.Error()
	}
	prepare(req)
	resp, answer, err := tryRequest(req)
	if err != nil {
		return err.Error()
	}
	return resp.Status + " " + answer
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

func (s *secured) kafka(login sasl.Mechanism) *kgo.Client {
	cl, err := kgo.NewClient(kgo.SeedBrokers(s.Broker.Addr("SASL_PLAINTEXT").String()), kgo.SASL(login), kgo.RequestRetries(0), kgo.DisableClientMetrics())
	must(s.t, err)
	s.t.Cleanup(cl.Close)
	return cl
}
