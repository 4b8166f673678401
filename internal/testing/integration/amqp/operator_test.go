//go:build ci

package amqp_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/testing/servertest"
)

func operatorAndClient(t *testing.T, s servertest.Server) (*admin.Client, *client) {
	t.Helper()
	operator, err := admin.Connect(t.Context(), admin.Options{Brokers: []string{s.Broker.Addr("PLAINTEXT").String()}, Timeout: time.Minute, Version: "test"})
	must(t, err)
	t.Cleanup(operator.Close)
	return operator, (&client{t: t, url: "amqp://guest:guest@" + s.AMQP.Addr().String()}).connect()
}

// A crash can leave a queue's topic without its group. That topic goes with the queue, and a stream stays.
func TestDeleteAfterAnInterruptedDeclare(t *testing.T) {
	t.Parallel()
	operator, c := operatorAndClient(t, openNode(t, nil))
	c.declare("model", nil)
	model, err := operator.Admin.DescribeTopicConfigs(t.Context(), "model")
	must(t, err)
	ofQueue := map[string]*string{}
	for _, config := range model[0].Configs {
		if config.Source == kmsg.ConfigSourceDynamicTopicConfig {
			ofQueue[config.Key] = config.Value
		}
	}
	for name, configs := range map[string]map[string]*string{"interrupted": ofQueue, "stream": nil} {
		must(t, errOf(operator.Admin.CreateTopic(t.Context(), 1, 1, configs, name)))
		c.declare(name, nil)
		c.ok(errOf(c.QueueDelete(name, false, false, false)))
		resp, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), operator.Client)
		must(t, err)
		stays := slices.ContainsFunc(resp.Topics, func(t kmsg.MetadataResponseTopic) bool { return *t.Topic == name })
		if stays != (name == "stream") {
			t.Errorf("topic %s stays: %v", name, stays)
		}
	}
}

func TestSummaryNamesTheConsumerTimeout(t *testing.T) {
	t.Parallel()
	operator, c := operatorAndClient(t, openNode(t, nil))
	c.declare("q", nil)
	summary := strings.Join(admin.SummarizeQueue(t.Context(), operator, &admin.MadeQueue{Topic: "q", Group: "q", Existed: true}), "\n")
	if !strings.Contains(summary, "consumer timeout") || strings.Contains(summary, "does not respond") {
		t.Errorf("the summary is:\n%s", summary)
	}
}

func TestAQueueAsItsOperatorSeesIt(t *testing.T) {
	t.Parallel()
	s, q := openNode(t, nil), admin.Queue{Topic: "q", Group: "q"}
	operator, c := operatorAndClient(t, s)
	arguments := withDeadLetters(rabbit.Table{})
	c.declare("dead", nil)
	c.declare("q", arguments)
	c.send("A B")
	c.ready(2)

	_, failures, err := admin.DeleteGroups(t.Context(), operator, []string{"q"}, false)
	must(t, errors.Join(err, errors.Join(failures...)))
	c.fails(rabbit.NotFound, errOf(c.channel().passive("q")))
	c.declare("q", arguments)
	c.send("C")
	c.ready(3)
	d := c.get("A")

	state, err := admin.DescribeQueue(t.Context(), operator, q, false)
	if must(t, err); state.DeadRouter() != "dead" || strings.Contains(state.Status(), "no workers") {
		t.Errorf("the dead letters go to %q, and the status is %q", state.DeadRouter(), state.Status())
	}
	c.ok(d.Reject(false))
	c.dies("A", "rejected")
}
