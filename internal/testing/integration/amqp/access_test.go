//go:build ci

package amqp_test

import (
	"strings"
	"testing"

	rabbit "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/testing/servertest"
)

// rights are the operations on the topic q, the group q and the exchange x.
type rights struct{ topic, group, exchange []acl.Operation }

func newUser(t *testing.T, s servertest.Server, name string, r rights) *client {
	s.SetPassword(name, "pw")
	allow := func(kind acl.ResourceType, resource string, operations []acl.Operation) {
		for _, op := range operations {
			s.Allow(name, op, kind, resource)
		}
	}
	allow(acl.Topic, "q", r.topic)
	allow(acl.Group, "q", r.group)
	allow(acl.Topic, "x", r.exchange)
	return (&client{t: t, url: "amqp://" + name + ":pw@" + s.AMQP.Addr().String()}).connect()
}

// Each user has the least rights that docs/reference/rights.md names.
func TestLoginsAndRights(t *testing.T) {
	t.Parallel()
	s := openNode(t, map[string]string{
		"listeners": "SASL_PLAINTEXT://127.0.0.1:0", "sasl.enabled.mechanisms": "SCRAM-SHA-256",
		"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
	})
	type may = []acl.Operation
	users := map[string]*client{}
	for name, r := range map[string]rights{
		"stranger": {}, "sender": {topic: may{acl.Write}}, "router": {exchange: may{acl.Write}}, "worker": {topic: may{acl.Read}, group: may{acl.Read}},
		"binder": {topic: may{acl.Write}, exchange: may{acl.Read}}, "purger": {topic: may{acl.Read}, group: may{acl.Read, acl.Delete}},
		"maker":   {may{acl.Create, acl.Read}, may{acl.Read, acl.AlterConfigs}, may{acl.Create}},
		"remover": {may{acl.Delete}, may{acl.Delete, acl.AlterConfigs}, may{acl.Delete}},
	} {
		users[name] = newUser(t, s, name, r)
	}
	for _, login := range []string{"guest:guest", "worker:wrong", "nobody:pw"} {
		users["stranger"].fails(403, errOf(rabbit.Dial("amqp://"+login+"@"+s.AMQP.Addr().String())))
	}
	conn, err := rabbit.DialConfig(users["worker"].url, rabbit.Config{SASL: []rabbit.Authentication{&rabbit.AMQPlainAuth{Username: "worker", Password: "pw"}}})
	must(t, err)
	must(t, conn.Close())

	publish := func(exchange string) func(*client) error {
		return func(c *client) error {
			closed := c.NotifyClose(make(chan *rabbit.Error, 1))
			if c.ok(c.publish(exchange, "q", rabbit.Publishing{})); c.Qos(0, 0, false) != nil {
				return next(t, closed)
			}
			return nil
		}
	}
	declare := func(arguments rabbit.Table) func(*client) error {
		return func(c *client) error { return errOf(c.QueueDeclare("q", true, false, false, false, arguments)) }
	}
	for _, step := range []struct {
		name, allowed, denied string
		do                    func(*client) error
	}{
		{"name a dead-letter exchange", "", "maker", declare(rabbit.Table{"x-dead-letter-exchange": "x"})},
		{"declare a queue", "maker", "sender worker", declare(nil)},
		{"declare it again", "worker", "router", declare(nil)},
		{"declare an exchange", "maker", "router binder", func(c *client) error { return c.ExchangeDeclare("x", "fanout", true, false, false, false, nil) }},
		{"bind", "binder", "sender router worker", func(c *client) error { return c.QueueBind("q", "", "x", false, nil) }},
		{"publish to the queue", "sender", "router worker", publish("")},
		{"publish to the exchange", "router", "sender binder", publish("x")},
		{"get", "worker", "sender", func(c *client) error { return errOf2(c.Get("q", true)) }},
		{"consume", "worker", "sender", func(c *client) error { return errOf(c.Consume("q", "", false, false, false, false, nil)) }},
		{"purge", "purger", "sender worker", func(c *client) error { return errOf(c.QueuePurge("q", false)) }},
		{"delete the exchange", "remover", "maker binder", func(c *client) error { return c.ExchangeDelete("x", false, false) }},
		{"delete the queue", "remover", "maker purger", func(c *client) error { return errOf(c.QueueDelete("q", false, false, false)) }},
	} {
		t.Log(step.name)
		for name := range strings.FieldsSeq(step.denied + " stranger") {
			users[name].fails(403, step.do(users[name].channel()))
		}
		for name := range strings.FieldsSeq(step.allowed) {
			must(t, step.do(users[name].channel()))
		}
	}
}

func errOf2[A, B any](_ A, _ B, err error) error { return err }
