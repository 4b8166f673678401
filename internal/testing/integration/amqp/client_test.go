//go:build ci

package amqp_test

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/url"
	"strings"
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/servertest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func openNode(t *testing.T, more map[string]string) servertest.Server {
	t.Helper()
	return openNodeWithLog(t, more, slog.DiscardHandler)
}

func openNodeWithLog(t *testing.T, more map[string]string, log slog.Handler) servertest.Server {
	t.Helper()
	static := map[string]string{"amqp.listener": "127.0.0.1:0"}
	maps.Copy(static, more)
	cfg := servertest.Config(t, static)
	cfg.Web.Address = "" // AMQP needs no HTTP port
	cfg.Logger = slog.New(log)
	return servertest.Start(t, cfg)
}

// client is a channel in a virtual host of its own, so that tests can share a node.
type client struct {
	*rabbit.Channel
	t    *testing.T
	url  string
	conn *rabbit.Connection
	dial func(network, address string) (net.Conn, error) // nil outside of simulations
}

func newClient(t *testing.T, s servertest.Server, number int) *client {
	t.Helper()
	host := fmt.Sprint("test", number)
	_, err := s.Exchanges.DeclareVirtualHost(t.Context(), queueapi.Caller{}, host, false)
	must(t, err)
	return (&client{t: t, url: "amqp://guest:guest@" + s.AMQP.Addr().String() + "/" + url.PathEscape(host)}).connect()
}

// connect returns a client with another connection.
func (c *client) connect() *client {
	conn, err := rabbit.DialConfig(c.url, rabbit.Config{Dial: c.dial})
	must(c.t, err)
	c.t.Cleanup(func() { _ = conn.Close() })
	return (&client{t: c.t, url: c.url, conn: conn, dial: c.dial}).channel()
}

// channel returns a client with another channel of the same connection.
func (c *client) channel() *client {
	ch, err := c.conn.Channel()
	must(c.t, err)
	return &client{ch, c.t, c.url, c.conn, c.dial}
}

func errOf[T any](_ T, err error) error { return err }

func (c *client) ok(err error) {
	c.t.Helper()
	must(c.t, err)
}

func (c *client) fails(code int, err error) {
	c.t.Helper()
	if e, ok := errors.AsType[*rabbit.Error](err); !ok || e.Code != code {
		c.t.Fatalf("the error is %v; want the code %d", err, code)
	}
}

// closes checks that a method without an answer closes the channel.
func (c *client) closes(code int, method func() error) {
	c.t.Helper()
	closed := c.NotifyClose(make(chan *rabbit.Error, 1))
	c.ok(method())
	c.fails(code, next(c.t, closed))
}

func next[T any](t *testing.T, from <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-time.After(20 * time.Second):
		t.Fatal("nothing has arrived")
	}
	return value
}

func (c *client) declare(name string, arguments rabbit.Table) {
	c.t.Helper()
	c.ok(errOf(c.QueueDeclare(name, true, false, false, false, arguments)))
}

func (c *client) passive(name string) (rabbit.Queue, error) {
	return c.QueueDeclarePassive(name, false, false, false, false, nil)
}

func (c *client) publish(exchange, key string, m rabbit.Publishing) error {
	return c.PublishWithContext(c.t.Context(), exchange, key, false, false, m)
}

// fill declares the queue q, and publishes a message for each word.
func (c *client) fill(words string) {
	c.t.Helper()
	c.declare("q", nil)
	for word := range strings.FieldsSeq(words) {
		c.ok(c.publish("", "q", rabbit.Publishing{Body: []byte(word)}))
	}
}

// get checks the next message of q. "" means that there is none.
func (c *client) get(want string) rabbit.Delivery {
	c.t.Helper()
	d, _, err := c.Get("q", false)
	if c.ok(err); string(d.Body) != want {
		c.t.Fatalf("got %q, want %q", d.Body, want)
	}
	return d
}

func (c *client) consume(tag string) <-chan rabbit.Delivery {
	c.t.Helper()
	deliveries, err := c.Consume("q", tag, false, false, false, false, nil)
	c.ok(err)
	return deliveries
}

func (c *client) ready(want int) {
	c.t.Helper()
	q, err := c.passive("q")
	if c.ok(err); q.Messages != want {
		c.t.Fatalf("%d messages are ready, want %d", q.Messages, want)
	}
}
