//go:build ci

package simtest

import (
	"cmp"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/storetest"
	"github.com/fanfold/fanfold/internal/wait"
)

// declaringCluster starts three nodes.
func declaringCluster(t *testing.T) amqpCluster {
	c := amqpCluster{t: t, Cluster: New(Config{Seed: 1, Nodes: 3, SQS: true, Store: storetest.New()})}
	t.Cleanup(func() { c.must(c.Close()) })
	c.heal()
	return c
}

// apply is `fanfold apply --yes` at a node. It returns the plan.
func (c amqpCluster) apply(n *Node, file string) (apply.Report, error) {
	wanted, err := declared.Read(strings.NewReader(file), nil)
	if err != nil {
		return nil, err
	}
	client, err := n.Admin().Connect(c.t.Context(), queueapi.Itself("test"))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	plan, err := apply.To(client).Plan(c.t.Context(), wanted)
	if err = cmp.Or(err, plan.Err()); err == nil {
		_, err = apply.To(client).Apply(c.t.Context(), wanted, plan)
	}
	return plan, err
}

func TestSameFileAtAllNodesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := declaringCluster(t)
		for _, file := range []string{
			"{topics: [{name: orders, partitions: 1}], sqs_queues: [{name: uploads}]}",
			"topics: [{name: orders, partitions: 2}]",
			"sqs_queues: [{name: uploads, absent: true}]",
		} {
			c.must(errors.Join(wait.Each(c.nodes, len(c.nodes), func(n *Node) error {
				_, err := c.apply(n, file)
				return err
			})...))
			wait.For(t.Context(), time.Second)
			if plan, err := c.apply(c.Node(1), file); err != nil || plan.Differences() > 0 {
				t.Errorf("after %s: %v, %v", file, plan, err)
			}
		}
	})
}

func TestTurningTieringOffIsARisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := declaringCluster(t)
		for _, on := range []string{"true", "false", "true"} {
			plan, err := c.apply(c.Node(1), "topics: [{name: orders, configs: {remote.log.delete.on.disable: true, remote.storage.enable: "+on+"}}]")
			if err != nil || (plan.Risks() == nil) != (on == "true") {
				t.Errorf("%s has the risks %v: %v", on, plan.Risks(), err)
			}
			wait.For(t.Context(), time.Second)
		}
	})
}

func TestRestartedNodeAppliesItsFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := declaringCluster(t)
		_, err := c.apply(c.Node(1), "topics: [{name: old}]")
		c.must(err)
		wanted, err := declared.Read(strings.NewReader("queues: [{name: emails}]"), nil)
		c.must(err)
		n := c.Node(1)
		c.must(n.Stop())
		c.must(n.Start())
		<-n.current().opened
		c.must(n.Failure())
		c.must(n.server().Apply(t.Context(), wanted, len(c.nodes), false))
		if n.Local().Image().Topic("emails") == nil {
			t.Error("the file is not applied")
		}
	})
}
