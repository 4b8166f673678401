//go:build processes

package production

// killIn has a group reject a job, and waits until the dead-letter topic has so many dead letters.
func killIn(group string, deadLetters int) step {
	return asAdmin(
		api("POST /v1/queues/@/take?wait=30s&group="+group, "", `"receipt":"(?P<receipt>[^"]+)"`),
		api("POST /v1/queues/@/reject?group="+group, `{"receipts":["{receipt}"]}`),
		ready("dlq.@", deadLetters), soon(api("GET /v1/queues/@?group="+group, "", `"dying":0`)))
}

// operate uses every verb that the manual promises to an operator, on the queue of a group.
func operate(group string) step {
	q, path := " @ --group "+group, "@?group="+group
	kill := killIn(group, 1)
	return all(
		command("queue create -p 1"+q), spread, command("queue create --max-deliveries 7"+q), spread, asAdmin(publish), ready(path, 1),
		command("queue list", "@ +"+group+" +1 "), command("queue advise"+q, `\(share\)`), command("queue peek"+q, job),
		command("queue pause"+q), spread, command("queue describe -o json"+q, `"paused": true`), command("queue resume"+q), spread,
		command("queue purge --yes"+q), ready(path, 0), command("queue rewind --to beginning --yes"+q), ready(path, 1),
		kill, command("queue peek --state dead"+q, job), command("queue redrive --yes"+q), ready(path, 1),
		kill, command("queue redrive --republish --yes"+q), ready(path, 1),
		kill, command("queue purge --dead-letters --yes"+q), ready("dlq.@", 0),
		command("queue delete --yes"+q), missing("/v1/queues/"+path))
}

var (
	keepsResults  = all(command("queue create @ -p 1 --keep-results 1h"), spread)
	ackWithResult = api("POST /v1/queues/@/ack", `{"receipts":["{receipt}"],"results":[{"value":"the-result"}]}`)
	succeededJob  = all(keepsResults, publish, take, ackWithResult)
)

// roleRows do what the manual says of the roles of `acl add`. Those of the library are in its table.
var roleRows = []row{
	{"producer", "--producer @", queue, steps{balanced(
		command("produce @"), publish, sqs("GetQueueUrl", `"QueueName":"@"`, "/@"), sqsSend, connected(amqpPublish("", "@")), consolePublish,
	), ready("@", 5)}},
	{"producer (SNS)", "--producer @-t", snsSubscribed, steps{balanced(snsPublish), ready("@", 1)}},
	{"observer (since 0.7)", "--observer @", succeededJob, steps{balanced(
		command("job wait @:0:0", "^the-result"), command("job show @:0:0", "result +the-result"),
		api("GET /v1/jobs/@:0:0?wait=30s", "", `"ending":"succeeded"`, `"value":"the-result"`),
		addJob, fails(take, "group"), ready("@", 1),
	)}},
	{"worker (results) (since 0.7)", "--worker @", all(keepsResults, publish), steps{
		take, ackWithResult, asAdmin(command("job wait @:0:0", "^the-result")),
	}},
	{"operator (results) (since 0.7)", "--operator @", nil, steps{keepsResults, publish, take, ackWithResult, command("job wait @:0:0", "^the-result")}},
	{"worker", "--worker @", queueWithJob, steps{balanced(
		take, ack, ready("@", 0),
		addJob, sqs("GetQueueUrl", `"QueueName":"@"`, "/@"), sqsReceive(queueURL), sqsDelete, ready("@", 0),
		addJob, connected(declare("@", ""), consumeOne), ready("@", 0),
		addJob, command("queue work @ --exec cat --exit", job), ready("@", 0),
		addJob, take, reject, dead(1),
	)}},
	{"worker (group)", "--worker @ --group @-g", all(bareQueue("@?group=@-g"), publish), steps{
		command("queue work @ --group @-g --exec cat -n 1", job), ready("@?group=@-g", 0),
	}},
	{"operator (command line)", "--operator @", nil, steps{operate("@")}},
	{"operator (group)", "--operator @ --group @-g", nil, steps{operate("@-g")}},
	{"operator (dead letters of another group)", "--operator @ --group @-g", all(deadJob, command("queue create @ --group @-g"), spread), steps{
		fails(command("queue purge dlq.@ --yes"), "may not purge"), fails(command("queue purge dlq.@ --partition 0 --offset 0 --yes"), "may not purge"),
		killIn("@-g", 2), command("queue purge @ --group @-g --dead-letters --yes", "1 job"), ready("dlq.@", 1), dead(1),
	}},
	{"operator (prefix)", "--operator @*", nil, steps{command("queue create @-a -p 1"), ready("@-a", 0), ready("dlq.@-a", 0)}},
	{"operator (HTTP)", "--operator @", nil, steps{balanced(
		queue, wholeQueue, addJob, killJob,
		api("GET /v1/queues", "", `"group":"@"`), api("GET /v1/queues/@", "", `"dead_letters":1,`), api("GET /v1/queues/@/messages?state=dead", "", job),
		api("POST /v1/queues/@/redrive", ""), ready("@", 1), api("POST /v1/queues/@/purge", ""), ready("@", 0),
		api("DELETE /v1/queues/@", ""), queueGone,
	)}},
	{"operator (SQS)", "--operator @", nil, steps{balanced(
		sqsQueue, addJob, sqsAttribute("All", `"ApproximateNumberOfMessages":"1"`), sqs("PurgeQueue", queueURL), ready("@", 0),
	)}},
	{"operator (change by SQS)", "--operator @", sqsQueue, steps{
		sqs("SetQueueAttributes", queueURL+`,"Attributes":{"VisibilityTimeout":"77"}`), soon(sqsAttribute("VisibilityTimeout", `"77"`)),
	}},
	{"operator (AMQP)", "--operator @", nil, steps{balanced(amqpQueue, addJob, connected(declarePassive, purgeQueue), ready("@", 0))}},
	{"operator (dead letters of AMQP) (newer)", "--operator @", all(
		connected(declare("@-dead", ""), exchange("@-x")), api("POST /api/bindings/%2F/e/@-x/q/@-dead", "{}"),
		connected(declare("@", "x-dead-letter-exchange=@-x")), spread, publish, publish, publish, publish, ready("@", 4),
		connected(get(basicReject), get(basicReject), get(basicReject), get(basicReject)), ready("@-dead", 4),
	), steps{
		command("queue peek @ --state dead", job), api("GET /v1/queues/@/messages?state=dead", "", job),
		command("job show @:0:0", "dead"), command("job delete @:0:0"), command("job retry @:0:1"),
		api("GET /v1/jobs/@:0:2", "", `"state":"dead"`), api("POST /v1/jobs/@:0:2/retry", ""),
		command("queue redrive @", "1 job"), ready("@-dead", 0), ready("@", 3),
		asAdmin(connected(get(basicReject))), ready("@-dead", 1), api("POST /v1/queues/@/redrive", ""), ready("@-dead", 0),
	}},
	{"operator (console)", "--operator @", nil, steps{consoleCreate, consoleSetting, consolePause, addJob, killJob, consoleRedrive, consolePurge}},
	{"operator (copies in the console)", "--operator @", deadJob, steps{
		page("/jobs?topic=@&state=dead"), press(`/jobs/redrive\?all=1`), submit("republish=1"), ready("@", 1),
	}},
}
