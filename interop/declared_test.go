package interop

import (
	"os/exec"
	"testing"

	"github.com/fanfold/fanfold/interop/broker"
)

// The programs make no subscription and no binding, so their messages arrive only by those of the file.
const declaredFile = `
sqs_queues: [{name: uploads.fifo, attributes: {VisibilityTimeout: 60}}]
sns_topics: [{name: news.fifo}]
sns_subscriptions: [{topic: news.fifo, queue: uploads.fifo, attributes: {RawMessageDelivery: true}}]
exchanges: [{name: events, type: topic}]
amqp_queues: [{name: tasks, arguments: {x-max-priority: 5}}]
bindings: [{source: events, queue: tasks, routing_key: order.*}]
`

func TestProgramsDeclareWhatAFileHas(t *testing.T) {
	address, err := broker.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	file := written(t, "queues.yaml", declaredFile)
	b := startAWSBroker(t, t.TempDir(), "--amqp="+address, "--apply", file)
	python := boto3(t)[0]
	b.run(t, dummyKey, python, abs(t, "clients/aws/python/declared.py"), "amqp://guest:guest@"+address)
	if out, err := exec.CommandContext(t.Context(), b.binary, "apply", "-f", file, "--check", "--brokers", b.Addr).CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
