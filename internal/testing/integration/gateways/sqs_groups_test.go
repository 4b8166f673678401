//go:build ci || processes

package gateways_test

import (
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

func TestAMessageHidesOnlyThoseBehindIt(t *testing.T) {
	t.Parallel()
	withSQS(t, 3, func(c *sqsClient) {
		f := c.create("f.fifo", "VisibilityTimeout", "900")
		f.send("a1", "a2", "a3", "a4", "a5")
		batch := f.receive(`"MaxNumberOfMessages":4`, "a1", "a2", "a3", "a4")
		f.hide(batch.handle(0), 2).has()
		retry := f.receive(`"WaitTimeSeconds":3`, "a1")
		f.hide(batch.handle(1), 0).has()
		f.hide(batch.handle(3), 0).has()
		f.receive("")
		f.hide(retry.handle(0), 0).has()

		leader := c.cluster.Node(1).Local().Leader(c.queues.Definitions().Topic("f.fifo").ID, 0).Node
		c.cluster.Node(leader).Kill(crashfs.DropAll, false)
		c.pass(15 * time.Second)
		f = f.at(leader%3 + 1)
		retry = f.receive("", "a1", "a2")
		f.delete(retry.handle(0)).has()
		f.delete(retry.handle(1)).has()
		f.receive("")
		f.delete(batch.handle(2)).has()
		f.receive("", "a4", "a5")
	})
}

func TestARetryComesAfterAFailoverWithoutTheConfigsOfSQS(t *testing.T) {
	t.Parallel()
	withSQS(t, 3, func(c *sqsClient) {
		f := c.create("f.fifo", "VisibilityTimeout", "900")
		spec := queuewire.Spec{Queue: queuewire.Queue{Topic: "f.fifo", Group: "f.fifo"}, Configs: map[string]string{setting.LimitAt: "failure"}}
		if _, err := c.queues.Create(c.t.Context(), queueapi.Itself("test"), spec); err != nil {
			c.t.Fatal(err)
		}
		f.send("a1", "a2")
		f.hide(f.receive("", "a1", "a2").handle(0), 0).has()
		leader := c.cluster.Node(1).Local().Leader(c.queues.Definitions().Topic("f.fifo").ID, 0).Node
		c.cluster.Node(leader).Kill(crashfs.DropAll, false)
		c.pass(15 * time.Second)
		f.at(leader%3+1).receive("", "a1")
	})
}

func TestGroupsComeInTheOrderOfTheirWaiting(t *testing.T) {
	overJSONAndQuery(t, func(c *sqsClient) {
		f := c.create("f.fifo")
		f.send("a1", "b1", "b2", "c1", "a2")
		f.receive(`"MaxNumberOfMessages":3,"VisibilityTimeout":0`, "a1", "a2", "b1")
		got := f.receive("", "c1", "a1", "a2", "b1", "b2")
		for _, i := range []int{3, 4, 0, 1, 2} {
			f.hide(got.handle(i), 0).has()
		}
		f.send("d1")
		const attempt = `"ReceiveRequestAttemptId":"one"`
		f.receive(attempt, "b1", "b2", "c1", "a1", "a2", "d1")
		f.receive(attempt, "a1", "a2", "b1", "b2", "c1", "d1")
	})
}

// The next messages of the groups are far apart in the log.
func TestAReceiveIsFilledFromAllGroups(t *testing.T) {
	t.Parallel()
	withSQS(t, 1, func(c *sqsClient) {
		const groups, each = 10, 4
		for _, q := range []*sqsClient{c.create("fair"), c.create("f.fifo")} {
			for i := range groups * each {
				q.call("SendMessage", `"MessageBody":"%02d%s","MessageGroupId":"g%d"`, i, strings.Repeat("x", 40_000), i/each).has()
			}
			seen := map[string]bool{}
			for range each {
				got := q.call("ReceiveMessage", `"MaxNumberOfMessages":10`).has("Messages.#", "10")
				for i, body := range got.bodies() {
					seen[body[:2]] = true
					q.delete(got.handle(i)).has()
				}
			}
			if len(seen) != groups*each {
				c.t.Errorf("%s has delivered %d different messages", q.queue, len(seen))
			}
		}
	})
}
