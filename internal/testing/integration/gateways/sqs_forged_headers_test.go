//go:build ci || processes

package gateways_test

import (
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

func TestMoveTaskDoesNotBelieveHeaders(t *testing.T) {
	withSQS(t, 1, func(c *sqsClient) {
		dlq, foreign := c.create("dlq"), c.create("foreign")
		q := c.create("q", "RedrivePolicy", redrive(dlq, 1))
		move := func(topic, group string) *sqsAnswer {
			m := queueapi.Message{Value: []byte("forged")}
			for name, value := range map[string]string{queuewire.DeadTopic: topic, queuewire.DeadGroup: group, "aws.sender": "admin"} {
				m.Headers = append(m.Headers, queueapi.Header{Key: []byte(name), Value: []byte(value)})
			}
			_, err := c.queues.Publish(c.t.Context(), queueapi.Caller{}, "dlq", []queueapi.Message{m})
			must(c.t, err)
			c.call("StartMessageMoveTask", `"SourceArn":%q`, dlq.arn()).has()
			c.pass(2 * time.Second)
			return c.call("ListMessageMoveTasks", `"SourceArn":%q`, dlq.arn())
		}
		for _, group := range []string{"foreign", "q"} {
			move("foreign", group).has("Results.0.FailureReason", "CouldNotDetermineMessageSource")
			foreign.counts(0, 0, 0)
			dlq.delete(dlq.receive("", "forged").handle(0)).has()
		}
		move("q", "q").has("Results.0.Status", "COMPLETED")
		q.receive("", "forged").has("Messages.0.Attributes.SenderId", "000000000000")
	})
}
