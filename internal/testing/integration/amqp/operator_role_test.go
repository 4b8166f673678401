//go:build ci

package amqp_test

import (
	"slices"
	"strings"
	"testing"

	rabbit "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/internal/admin"
)

func TestOperatorGetsNoJobsOfANeighbour(t *testing.T) {
	t.Parallel()
	operator, c := operatorAndClient(t, openNode(t, nil))
	for _, name := range []string{"own", "shared", "bound", "published"} {
		c.ok(c.ExchangeDeclare("x-"+name, "fanout", true, false, false, false, nil))
		c.declare("dead-"+name, nil)
		c.ok(c.QueueBind("dead-"+name, "", "x-"+name, false, nil))
		c.declare(name, rabbit.Table{"x-dead-letter-exchange": "x-" + name})
	}
	c.declare("nowhere", rabbit.Table{"x-dead-letter-exchange": "missing"})
	c.declare("neighbour", rabbit.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead-shared"})
	c.ok(c.QueueBind("dead-bound", "", "amq.fanout", false, nil))
	if !c.publisher("dead-published")() {
		t.Fatal("the job was not published")
	}
	for name, gap := range map[string]string{
		"own": "", "shared": `the dead letters of queue "neighbour"`, "bound": "another exchange", "published": "other jobs", "nowhere": "no stored queue",
	} {
		rights, gaps, err := admin.Roles{Operator: name}.Rights(t.Context(), operator, admin.ACLWords{User: "ops"})
		must(t, err)
		var reads []string
		for _, w := range rights {
			if w.Type == "topic" && strings.Contains(w.Operations, "read") {
				reads = append(reads, w.Name)
			}
		}
		want := []string{name, "dlq." + name}
		if gap == "" {
			want = append(want, "dead-"+name)
		}
		if !slices.Equal(reads, want) || !strings.Contains(strings.Join(gaps, ""), gap) || (gap == "") != (gaps == nil) {
			t.Errorf("the operator of %s reads %v, want %v; it is told %q", name, reads, want, gaps)
		}
	}
}
