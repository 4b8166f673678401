//go:build processes

package production

import (
	"net/http"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/auth/sigv4"
)

// sqs calls an operation over AWS JSON. members is the request without its braces.
func sqs(action, members string, want ...string) step {
	return func(c *caller) error {
		body := "{" + c.expand(members) + "}"
		answer, err := c.send(c.at.sqs, "POST /", body, func(r *http.Request) {
			r.Header.Set("Content-Type", "application/x-amz-json-1.0")
			r.Header.Set("X-Amz-Target", "AmazonSQS."+action)
			sigv4.Sign(r, []byte(body), c.key.ID, c.key.Secret, "us-east-1", "sqs", time.Now())
		})
		return c.answered(action, answer, err, append([]string{"!SenderFault"}, want...)) // of an entry of a batch
	}
}

const (
	queueARN      = "arn:aws:sqs:us-east-1:000000000000:@"
	queueURL      = `"QueueUrl":"https://127.0.0.1/000000000000/@"`
	deadURL       = `"QueueUrl":"https://127.0.0.1/000000000000/@-dead"`
	fifoURL       = `"QueueUrl":"https://127.0.0.1/000000000000/@.fifo"`
	messageBody   = `"MessageBody":"` + job + `"`
	handle        = `"ReceiptHandle":"{handle}"`
	moveSource    = `"SourceArn":"` + queueARN + `-dead"`
	moveBack      = moveSource + `,"DestinationArn":"` + queueARN + `"`
	redrivePolicy = `"Attributes":{"RedrivePolicy":"{\"deadLetterTargetArn\":\"` + queueARN + `-dead\",\"maxReceiveCount\":1}"}`

	toConfigureQueue = "alter-configs,read topic @; read,alter-configs group @"
	toMove           = "read topic @-dead; read group @-dead; write topic @"
)

var (
	sqsQueue     = all(sqs("CreateQueue", `"QueueName":"@"`, "/@"), spread)
	sqsFIFO      = all(sqs("CreateQueue", `"QueueName":"@.fifo","Attributes":{"FifoQueue":"true"}`), spread)
	sqsDeadQueue = all(sqs("CreateQueue", `"QueueName":"@-dead"`), spread)
	sqsSource    = all(sqs("CreateQueue", `"QueueName":"@",`+redrivePolicy), spread)
	sqsDeadJob   = all(sqsDeadQueue, sqsSource, sqs("SendMessage", deadURL+","+messageBody), ready("@-dead", 1))
	sqsSend      = sqs("SendMessage", queueURL+","+messageBody, "MessageId")
	sqsDelete    = sqs("DeleteMessage", queueURL+","+handle)
	sqsRelease   = sqs("ChangeMessageVisibility", queueURL+","+handle+`,"VisibilityTimeout":0`)
)

func sqsReceive(from string) step {
	return sqs("ReceiveMessage", from+`,"WaitTimeSeconds":20,"VisibilityTimeout":300`, job, `"ReceiptHandle":"(?P<handle>[^"]+)"`)
}

func sqsAttribute(name string, want ...string) step {
	return sqs("GetQueueAttributes", queueURL+`,"AttributeNames":["`+name+`"]`, want...)
}

var sqsRows = []row{
	{"CreateQueue", toCreateBare, nil, steps{sqsQueue, partitions("@", 1, 3), addJob, sqsQueue}},
	{"CreateQueue (redrive policy)", toCreateBare + "; write topic @-dead", sqsDeadQueue, steps{
		sqsSource, asAdmin(publish, take, reject), ready("@-dead", 1),
	}},
	{"CreateQueue (FIFO)", strings.ReplaceAll(toCreateBare, "@", "@.fifo"), nil, steps{sqsFIFO, ready("@.fifo", 0)}},
	{"DeleteQueue", toDestroyBare, sqsQueue, steps{sqs("DeleteQueue", queueURL), topicGone("@")}},
	{"SendMessage, SendMessageBatch", toPublish, sqsQueue, steps{
		sqsSend, sqs("SendMessageBatch", queueURL+`,"Entries":[{"Id":"a",`+messageBody+`}]`), ready("@", 2),
	}},
	{"SendMessage, ReceiveMessage (FIFO)", "read,write topic @.fifo; read group @.fifo", sqsFIFO, steps{
		sqs("SendMessage", fifoURL+`,"MessageGroupId":"g","MessageDeduplicationId":"d",`+messageBody),
		sqsReceive(fifoURL), sqs("DeleteMessage", fifoURL+","+handle), ready("@.fifo", 0),
	}},
	{"ChangeMessageVisibility (FIFO retry)", "read topic @.fifo; read group @.fifo", all(sqsFIFO,
		sqs("SendMessage", fifoURL+`,"MessageGroupId":"g","MessageDeduplicationId":"1",`+messageBody),
		sqs("SendMessage", fifoURL+`,"MessageGroupId":"g","MessageDeduplicationId":"2","MessageBody":"second"`)), steps{
		sqsReceive(fifoURL + `,"MaxNumberOfMessages":2`), sqs("ChangeMessageVisibility", fifoURL+","+handle+`,"VisibilityTimeout":0`), sqsReceive(fifoURL),
	}},
	{"ReceiveMessage, ChangeMessageVisibility, DeleteMessage", toWork, all(sqsQueue, addJob), steps{
		sqsReceive(queueURL), sqsRelease, sqsReceive(queueURL), sqsDelete, ready("@", 0),
	}},
	{"ChangeMessageVisibilityBatch, DeleteMessageBatch", toWork, all(sqsQueue, addJob), steps{
		sqsReceive(queueURL), sqs("ChangeMessageVisibilityBatch", queueURL+`,"Entries":[{"Id":"a","VisibilityTimeout":0,`+handle+`}]`),
		sqsReceive(queueURL), sqs("DeleteMessageBatch", queueURL+`,"Entries":[{"Id":"a",`+handle+`}]`), ready("@", 0),
	}},
	{"GetQueueUrl, GetQueueAttributes, ListQueues, ListQueueTags", "describe topic @",
		sqs("CreateQueue", `"QueueName":"@","Attributes":{"VisibilityTimeout":"77"},"tags":{"team":"billing"}`), steps{
			sqs("GetQueueUrl", `"QueueName":"@"`, "/@"), sqsAttribute("VisibilityTimeout", `"77"`),
			sqs("ListQueues", "", "/@"), sqs("ListQueueTags", queueURL, "billing"),
		}},
	{"GetQueueAttributes (all)", toCount, all(sqsQueue, addJob), steps{sqsAttribute("All", `"ApproximateNumberOfMessages":"1"`)}},
	{"ListDeadLetterSourceQueues", "describe topic @; describe topic @-dead", all(sqsDeadQueue, sqsSource), steps{
		sqs("ListDeadLetterSourceQueues", deadURL, `/@"`),
	}},
	{"PurgeQueue", "delete group @", all(sqsQueue, addJob), steps{sqs("PurgeQueue", queueURL), ready("@", 0)}},
	{"TagQueue, UntagQueue, AddPermission, RemovePermission, SetQueueAttributes", "alter-configs topic @", sqsQueue, steps{
		sqs("TagQueue", queueURL+`,"Tags":{"team":"billing"}`), soon(sqs("ListQueueTags", queueURL, "billing")),
		sqs("UntagQueue", queueURL+`,"TagKeys":["team"]`), soon(sqs("ListQueueTags", queueURL, "!billing")),
		sqs("AddPermission", queueURL+`,"Label":"partner","AWSAccountIds":["111122223333"],"Actions":["SendMessage"]`), soon(sqsAttribute("All", "partner")),
		sqs("RemovePermission", queueURL+`,"Label":"partner"`), soon(sqsAttribute("All", "!partner")),
		sqs("SetQueueAttributes", queueURL+`,"Attributes":{"DelaySeconds":"77"}`), soon(sqsAttribute("DelaySeconds", `"77"`)),
	}},
	{"SetQueueAttributes (config)", toConfigureQueue, sqsQueue, steps{
		sqs("SetQueueAttributes", queueURL+`,"Attributes":{"VisibilityTimeout":"77"}`), queueHas(config("share.record.lock.duration.ms", "77000")),
	}},
	{"SetQueueAttributes (redrive policy)", toConfigureQueue + "; write topic @-dead", all(sqsQueue, sqsDeadQueue), steps{
		sqs("SetQueueAttributes", queueURL+","+redrivePolicy), queueHas(`"dead_letter_topic":"@-dead"`),
	}},
	{"StartMessageMoveTask, ListMessageMoveTasks", toMove, sqsDeadJob, steps{
		sqs("StartMessageMoveTask", moveBack), ready("@", 1), ready("@-dead", 0), sqs("ListMessageMoveTasks", moveSource, "RUNNING|COMPLETED"),
	}},
	// The pause keeps the task running.
	{"CancelMessageMoveTask", toMove, all(sqsDeadJob, command("queue pause @-dead")), steps{
		sqs("StartMessageMoveTask", moveBack, `"TaskHandle":"(?P<task>[^"]+)"`),
		sqs("CancelMessageMoveTask", `"TaskHandle":"{task}"`), soon(sqs("ListMessageMoveTasks", moveSource, "CANCELL")),
	}},
}
