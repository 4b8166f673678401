//go:build ci || processes

package gateways_test

import (
	"bufio"
	"bytes"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/accesskey"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

func TestRevocationEndsConsumersOfAMQP(t *testing.T) {
	t.Parallel()
	s := openSecured(t, slog.DiscardHandler)
	consume := func(name string, exclusive bool) (account, <-chan amqp.Delivery, <-chan *amqp.Error) {
		a := s.user(name)
		ch, closed := openChannel(t, a.amqpURL())
		must(t, errOf(ch.QueueDeclare(name, !exclusive, false, exclusive, false, nil)))
		must(t, ch.QueueBind(name, "", "amq.fanout", false, nil))
		deliveries, err := ch.Consume(name, "", true, false, false, false, nil)
		must(t, err)
		return a, deliveries, closed
	}
	_, untouched, _ := consume("untouched", true)
	binder, stored, _ := consume("binder", false)
	binder.deny(acl.Topic, "amq.fanout")
	denyGroup := func(a account) { a.deny(acl.Group, a.name) }
	reasons := map[<-chan *amqp.Error]string{}
	for i, c := range []struct {
		exclusive bool
		revoke    func(account)
		reason    string
	}{
		{true, account.remove, "was deleted"},
		{false, account.remove, "was deleted"},
		{false, func(a account) {
			a.remove()
			s.user(a.name)
		}, "was deleted"},
		{true, denyGroup, "ACCESS_REFUSED"},
		{false, denyGroup, "ACCESS_REFUSED"},
		{true, func(a account) { a.deny(acl.Topic, "amq.fanout") }, "is bound to"},
	} {
		a, _, closed := consume(fmt.Sprint("user", i), c.exclusive)
		c.revoke(a)
		reasons[closed] = c.reason
	}
	for closed, reason := range reasons {
		wantText(t, next(t, closed), reason)
	}
	ch, _ := openChannel(t, s.root.amqpURL())
	must(t, ch.PublishWithContext(t.Context(), "amq.fanout", "", false, false, amqp.Publishing{Body: []byte("after")}))
	wantText(t, string(next(t, untouched).Body), "after")
	wantText(t, string(next(t, stored).Body), "after")
}

func TestDeletedUserLosesItsKafkaConnection(t *testing.T) {
	t.Parallel()
	s := openSecured(t, slog.DiscardHandler)
	leaver := s.user("leaver")
	cl := s.kafka(scram.Auth{User: "leaver", Pass: "pw"}.AsSha256Mechanism())
	must(t, cl.Ping(t.Context()))
	leaver.remove()
	eventually(t, "its requests fail", func() bool { return cl.Ping(t.Context()) != nil })
}

// HTTP and SQS log in once, and then wait in Take.
func TestRevocationEndsLongPolls(t *testing.T) {
	t.Parallel()
	s := openSecured(t, slog.DiscardHandler)
	leaver, signer := s.user("leaver"), s.user("signer")
	byPassword, err := s.Queues.LoginPassword(t.Context(), queueapi.Caller{}, leaver.name, leaver.password)
	must(t, err)
	byKey, err := s.Queues.LoginAccessKey(queueapi.Caller{}, signer.key.ID, func(string) error { return nil })
	must(t, err)
	results := make(chan error, 2)
	for _, c := range []queueapi.Caller{byPassword, byKey} {
		go func() {
			results <- errOf(s.Queues.Take(t.Context(), c, queueapi.Queue{Topic: "q", Group: "q"}, queueapi.Take{Max: 1, Wait: 20 * time.Second}))
		}()
	}
	leaver.remove()
	s.Propose(&cluster.Define{ID: 2, Changes: []cluster.DefinitionChange{{Key: accesskey.Prefix + signer.key.ID, Remove: true}}})
	wantText(t, s.root.http(http.MethodPost, "/v1/topics/q/messages", "job"), "200 OK")
	wantText(t, next(t, results), "was deleted")
	wantText(t, next(t, results), "was deleted")
	wantText(t, s.root.http(http.MethodPost, "/v1/queues/q/take?wait=20s", ""), `"deliveries":1`)
}

func TestLoginsLimitGuesses(t *testing.T) {
	t.Parallel()
	s := openSecured(t, slog.DiscardHandler)
	var all sync.WaitGroup
	for name, login := range map[string]func(account) any{
		"http":       func(a account) any { return a.http(http.MethodGet, "/v1/openapi.json", "") },
		"management": func(a account) any { return a.http(http.MethodGet, "/api/vhosts", "") },
		"plain": func(a account) any {
			return s.kafka(plain.Auth{User: a.name, Pass: a.password}.AsMechanism()).Ping(t.Context())
		},
		"scram": func(a account) any {
			c, err := admin.Connect(t.Context(), admin.Options{
				Brokers: []string{s.Broker.Addr("SASL_PLAINTEXT").String()}, Timeout: patience, Version: "test",
				Security: admin.Security{User: a.name, Password: a.password, Mechanism: "SCRAM-SHA-256"},
			})
			if err == nil {
				c.Close()
			}
			return err
		},
	} {
		user := s.user(name)
		wantText(t, user.http(http.MethodGet, "/v1/openapi.json", ""), "200 OK")
		all.Go(func() {
			guesser, limited := user, false
			for i := 0; i < 100 && !limited; i++ {
				guesser.password = fmt.Sprint("guess", i)
				limited = strings.Contains(fmt.Sprint(login(guesser)), "too many sign-ins")
			}
			if answer := user.http(http.MethodGet, "/v1/openapi.json", ""); !limited || !strings.HasPrefix(answer, "200") {
				t.Errorf("%s: limited: %v; the user gets %.100s", name, limited, answer)
			}
		})
	}
	all.Wait()
}

// watchedLog notes whether a text was logged.
type watchedLog struct {
	text string
	seen atomic.Bool
}

func (l *watchedLog) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte(l.text)) {
		l.seen.Store(true)
	}
	return len(line), nil
}

func TestDeadLetterTargetIsNoOtherNameOfAnExchange(t *testing.T) {
	t.Parallel()
	log := &watchedLog{text: "is not the name of an exchange"}
	s := openSecured(t, slog.NewTextHandler(log, nil))
	app := s.user("app")
	app.deny(acl.Topic, "q")
	app.deny(acl.Topic, "amq.default")
	ch, _ := openChannel(t, app.amqpURL())
	must(t, errOf(ch.QueueDeclare("own", true, false, false, false, amqp.Table{"x-dead-letter-exchange": "dead"})))
	must(t, ch.QueueBind("own", "", "amq.fanout", false, nil))
	wantText(t, app.http(http.MethodPut, "/v1/queues/own", `{"configs":{"errors.deadletterqueue.topic.name":"v.--."}}`), "200 OK")
	must(t, ch.PublishWithContext(t.Context(), "amq.fanout", "q", false, false, amqp.Publishing{}))
	deliveries, err := ch.Consume("own", "", false, false, false, false, nil)
	must(t, err)
	must(t, next(t, deliveries).Reject(false))
	eventually(t, "the dead letter is held back", log.seen.Load)
	wantText(t, s.root.http(http.MethodPost, "/v1/queues/q/take", ""), `"messages":[]`)
}

func TestStalledBodiesKeepNoUserOut(t *testing.T) {
	t.Parallel()
	s := openSecured(t, slog.DiscardHandler)
	part := make([]byte, 1<<20+1)
	var stalled []net.Conn
	stall := func(authorization string) net.Conn {
		c, err := new(net.Dialer).DialContext(t.Context(), "tcp", s.SQS.Addr().String())
		must(t, err)
		t.Cleanup(func() { _ = c.Close() })
		must(t, errOf(fmt.Fprintf(c, "POST / HTTP/1.1\r\nHost: localhost\r\nAuthorization: %s\r\nContent-Length: %d\r\n\r\n%s", authorization, 4<<20, part)))
		return c
	}
	for range 16 {
		stall("none")
	}
	bodies := s.Queues.Memory.Bodies
	if bodies.Used() > 0 {
		t.Fatalf("requests without a key have %d bytes", bodies.Used())
	}
	for range 16 { // the id of a key is no secret
		stalled = append(stalled, stall("AWS4-HMAC-SHA256 Credential="+s.root.key.ID+"/"))
	}
	eventually(t, "they have all the room", func() bool { return bodies.Used() == 64<<20 })
	send := "Action=SendMessage&MessageBody=" + strings.Repeat("x", 200_000)
	wantText(t, s.root.sqs(send), "200 OK")
	unknown := s.root
	unknown.key.ID = "UNKNOWN"
	wantText(t, unknown.sqs(send), "InvalidClientTokenId")

	// The upload that was cut off can be sent to its end, and is told to try again.
	statuses, rest := "", make([]byte, 4<<20-len(part))
	for _, c := range stalled {
		must(t, errOf(c.Write(rest)))
		status, err := bufio.NewReader(c).ReadString('\n')
		must(t, err)
		statuses += status
	}
	wantText(t, statuses, "503")
}
