package amqp_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/internal/admin"
)

func TestAQueueAsItsOperatorSeesIt(t *testing.T) {
	t.Parallel()
	s, q := openNode(t, nil), admin.Queue{Topic: "q", Group: "q"}
	operator, err := admin.Connect(t.Context(), admin.Options{Brokers: []string{s.Broker.Addr("PLAINTEXT").String()}, Timeout: time.Minute, Version: "test"})
	must(t, err)
	t.Cleanup(operator.Close)
	c := (&client{t: t, url: "amqp://guest:guest@" + s.AMQP.Addr().String()}).connect()
	arguments := withDeadLetters(rabbit.Table{})
	c.declare("dead", nil)
	c.declare("q", arguments)
	c.send("A B")
	c.ready(2)

	_, failures, err := admin.DeleteGroups(t.Context(), operator, []string{"q"}, false)
	must(t, errors.Join(err, errors.Join(failures...)))
	c.send("C")
	c.declare("q", arguments)
	c.ready(3)
	d := c.get("A")

	state, err := admin.DescribeQueue(t.Context(), operator, q, false)
	if must(t, err); state.DeadRouter() != "dead" || strings.Contains(state.Status(), "no workers") {
		t.Errorf("the dead letters go to %q, and the status is %q", state.DeadRouter(), state.Status())
	}
	c.ok(d.Reject(false))
	c.dies("A", "rejected")
}
