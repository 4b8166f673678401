//go:build processes

package production

import (
	"context"
	"os"
	"strconv"
	"strings"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// command runs the command line. Its input is one job.
func command(line string, want ...string) step {
	return func(c *caller) error {
		args := strings.Fields(line)
		for i := range args {
			args[i] = c.expand(args[i])
		}
		env := []string{
			"FANFOLD_BROKERS=" + c.at.kafka, "FANFOLD_API=https://" + c.at.http, "FANFOLD_TLS_CA=" + c.authority(),
			"FANFOLD_USER=" + c.user, "FANFOLD_PASSWORD=" + c.password, "FANFOLD_PROFILE=none",
		}
		out, err := execute(c.ctx, c.client, env, args...)
		return c.answered(line, out, err, want)
	}
}

// The table in docs/reference/rights.md.
const (
	toPublish  = "write topic @"
	toWork     = "read topic @; read group @"
	toCount    = "describe topic @; describe group @"
	toDescribe = "describe topic @; describe,describe-configs group @; describe topic dlq.@; describe group dlq.@"
	toPeek     = "read topic @; describe,describe-configs group @; read topic dlq.@; describe group dlq.@"
	toPause    = "describe topic @; describe,alter-configs group @"
	toPurge    = "read topic @; read,delete group @"
	toRedrive  = "read topic @; read,delete,describe-configs group @; read topic dlq.@; read,delete group dlq.@"
	toCreate   = toCreateBare + "; create,read,write,describe-configs topic dlq.@; read,delete,alter-configs group dlq.@"
	toDelete   = "describe topic @; delete,alter-configs group @"
	toDestroy  = toDestroyBare + "; delete topic dlq.@; delete,alter-configs group dlq.@"

	// For single jobs.
	toChangeJob = "describe topic @; delete group @"
	toLookUp    = "read topic @; describe group @"
	toRetryNow  = "read topic @; delete group @"
	toEditJob   = toRedrive + "; write topic @"

	// For a queue without dead letters.
	toCreateBare  = "create,read topic @; read,delete,alter-configs group @"
	toDestroyBare = "delete topic @; delete,alter-configs group @"
)

const (
	shortBench  = " --duration 200ms --warmup 0s --rate 100 -o json"
	someRecords = `"records": [1-9]`
	definitions = `{"exchanges":[{"vhost":"/","name":"@-x","type":"fanout","durable":true}],
		"queues":[{"vhost":"/","name":"@","durable":true}],
		"bindings":[{"vhost":"/","source":"@-x","destination":"@","destination_type":"queue","routing_key":""}]}`
)

// applies applies a file that makes a difference, and checks that none is left.
func applies(text string) step {
	return all(file(text), command("apply -f {file} --yes", `(?m)^[-+~] `), spread, command("apply -f {file} --check"))
}

var commandRows = []row{
	{"topic create", "create topic @", nil, steps{command("topic create @ -p 2"), partitions("@", 2, 3)}},
	{"topic list, topic describe", "describe topic @", topicWithJob, steps{
		command("topic list", "@"), command("topic describe @ -o json", `"end_offset": 1\b`),
	}},
	{"topic alter (configs)", "describe,alter-configs topic @", topic("@"), steps{
		command("topic alter @ -c retention.ms=1234567"), spread, command("topic describe @ -o json", "1234567"),
	}},
	{"topic alter (partitions)", "alter topic @", topic("@"), steps{command("topic alter @ -p 2 --yes"), partitions("@", 2, 3)}},
	{"topic delete", "delete topic @", topic("@"), steps{command("topic delete @ --yes"), topicGone("@")}},
	{"produce", toPublish, queue, steps{
		command("produce @"), ready("@", 1), command("produce @ --delay 1h --priority 1 --ttl 2h --id one"), queueHas(`"delayed":1`),
	}},
	{"produce (duplicate) (since 0.6)", toPublish, command("queue create @ -p 1 --dedup-window 5m"), steps{
		command("produce @ --id one -o json", `"job": "@:0:0"`, "!duplicate"),
		command("produce @ --id one -o json", `"job": "@:0:0"`, `"duplicate": true`),
	}},
	{"produce (to a new topic)", "create,write topic @", nil, steps{command("produce @ --auto-create"), stored("@", job)}},
	{"consume", "read topic @", topicWithJob, steps{command("consume @ --exit", job)}},
	{"consume (classic group)", toWork, topicWithJob, steps{command("consume @ -g @ -n 1", job), committed(1)}},
	{"consume (consumer group)", toWork, topicWithJob, steps{command("consume @ -g @ --group-protocol consumer -n 1", job), committed(1)}},
	{"consume (share group)", toWork, queueWithJob, steps{command("consume @ --share-group @ -n 1", job), ready("@", 0)}},

	{"queue create", toCreate, nil, steps{
		command("queue create @ -p 1"), wholeQueue, spread,
		command("queue create @ --max-deliveries 7"), queueHas(config("share.delivery.count.limit", "7")),
	}},
	{"queue create (retry period) (since 0.7)", toCreate, nil, steps{
		command("queue create @ -p 1 --retry-for 8h"), wholeQueue, queueHas(config("share.delivery.count.limit", "22")),
	}},
	{"queue create (dry run) (newer)", toCreate, nil, steps{command("queue create @ --dry-run", "would create"), topicGone("@")}},
	{"queue create (no dead letters)", toCreateBare, topicWithJob, steps{command("queue create @ --no-dead-letters"), ready("@", 1)}},
	{"queue create (dead-letter queue)", strings.ReplaceAll(toCreate, "dlq.@", "@-dead"), bareQueue("@-dead"), steps{
		command("queue create @ -p 1 --dead-letter-queue @-dead"), spread, asAdmin(publish, take, reject), ready("@-dead", 1),
	}},
	{"queue work", toWork, queueWithJob, steps{
		command("queue work @ --exec cat --exit", job), ready("@", 0),
	}},
	{"queue list, queue advise", toCount, queueWithJob, steps{command("queue list", `@ +@ +1 `), command("queue advise @", `@ \(share\)`)}},
	{"queue describe", toDescribe, all(deadJob, addJob), steps{command("queue describe @", `ready +1\b`, `dead +1 in dlq.@`)}},
	{"queue peek", toPeek, all(deadJob, addJob), steps{command("queue peek @", job), command("queue peek @ --state dead", "bad-address")}},
	{"queue create (take over a push) (newer)", toCreateBare, all(topicWithJob, endpoint, command("queue create @ --no-dead-letters --push {endpoint}")), steps{
		command("queue create @ --take-over-push", "push owner"),
	}},
	{"queue create (push) (newer)", toCreateBare, all(topicWithJob, endpoint), steps{
		command("queue create @ --no-dead-letters --push {endpoint}", "whsec_"), endpointGot(job), soon(command("queue describe @", "answer +200 OK")),
	}},
	{"queue create, queue rewind (removals) (newer)", toCreate, queueWithJob, steps{
		command("queue create @ --max-length 0 --overflow drop-oldest --dry-run", "would remove 1 job"), ready("@", 1),
		command("queue create @ --max-length 0 --overflow drop-oldest", "removes 1 job"), dead(1),
		command("queue rewind @ --to beginning --dry-run", "would remove 1 job"),
	}},
	{"cluster finalize (since 0.6)", "alter cluster", nil, steps{command("cluster finalize", "nothing to finalize")}},
	{"cluster resume (dry run) (newer)", "alter cluster", nil, steps{command("cluster resume --dry-run", "is not on hold|holds nothing back")}},
	{"queue resume (push) (newer)", toPause, all(topicWithJob, endpoint, command("queue create @ --no-dead-letters --push {endpoint} --push-grace 2h")), steps{
		command("queue resume @", "posted now"),
	}},
	{"queue pause, queue resume", toPause, queue, steps{command("queue pause @"), paused(true), command("queue resume @"), paused(false)}},
	{"queue purge, queue rewind", toPurge, queueWithJob, steps{
		command("queue purge @ --yes"), ready("@", 0), command("queue rewind @ --to beginning --yes"), ready("@", 1),
	}},
	{"queue purge (dead letters)", toRedrive, deadJob, steps{command("queue purge @ --dead-letters --yes"), dead(0)}},
	{"queue redrive", toRedrive, deadJob, steps{command("queue redrive @ --yes"), ready("@", 1), dead(0)}},
	{"queue redrive (republish)", toRedrive + "; write topic @", deadJob, steps{command("queue redrive @ --republish --yes"), ready("@", 1), dead(0)}},
	{"queue retry-now (since 0.7)", toRetryNow, retryingJob, steps{command("queue retry-now @ --reason timeout --yes", "retried: 1 job"), ready("@", 1)}},
	{"job wait (since 0.7)", toLookUp, succeededJob, steps{command("job wait @:0:0", "^the-result")}},
	{"job show (dead) (newer)", toLookUp, deadJob, steps{command("job show @:0:0", `state +dead`, "bad-address", "!note")}},
	{"job show (history) (since 0.6)", toPeek, deadJob, steps{command("job show @:0:0 --full", `rejected +yes +bad-address`)}},
	{"job show, job find (newer)", toPeek, all(deadJob, addJob), steps{
		command("job show @:0:0", "dead", "bad-address", job, "!note"), command("job find @ "+job, `@:0:0 +dead`, `@:0:1 +ready`),
	}},
	{"job reschedule, job run, job cancel (newer)", toChangeJob, queueWithJob, steps{
		command("job reschedule @:0:0 +1h", "delayed"), queueHas(`"delayed":1`), command("job run @:0:0", "ready"), ready("@", 1),
		command("job cancel @:0:0", "cancelled"), ready("@", 0),
	}},
	{"job cancel (running) (newer)", toChangeJob, all(queueWithJob, take), steps{
		fails(command("job cancel @:0:0"), "--running"), command("job cancel @:0:0 --running", "cancelled"),
	}},
	{"queue create (replacement) (since 0.7)", toCreate + "; write topic @", queue, steps{
		api("POST /v1/topics/@/messages?key=a", "old"), api("POST /v1/topics/@/messages?key=a", "new"),
		command("queue create @ --replace-waiting 10m --dry-run", `would remove 1 job .*replacement`), ready("@", 2),
		command("queue create @ --replace-waiting 10m"), ready("@", 1), queueHas(`"replaced":1`),
	}},
	{"queue create (longest running time) (newer)", toCreate, nil, steps{
		command("queue create @ --max-running-time 10m"), queueHas("fanfold.delivery.max.running.ms"),
	}},
	{"job retry, job delete (newer)", toRedrive, deadJob, steps{
		command("job retry @:0:0"), ready("@", 1), dead(0), killJob, command("job delete @:0:0"), dead(0), ready("@", 0),
	}},
	{"job retry (edit) (newer)", toEditJob, deadJob, steps{
		command("job retry @:0:0 --value corrected", "as @:0:1"), ready("@", 1), dead(0), stored("@", "corrected"),
	}},
	{"queue delete", toDelete, queueWithJob, steps{command("queue delete @ --yes"), queueGone, stored("@", job)}},
	{"queue delete (without a topic)", toDelete, all(queue, command("topic delete @ --yes"), spread), steps{
		api("GET /v1/queues", "", `"without_topic":true`), command("queue delete @ --yes"), queueGone,
	}},
	{"queue delete (topics)", toDestroy, queue, steps{command("queue delete @ --topics --yes"), topicGone("@"), topicGone("dlq.@")}},

	{"group list, group describe, group advise", toCount, groupBehind, steps{
		command("group list", "@"), command("group describe @", `lag +1 record`), command("group advise @", `@ \(classic\)`),
	}},
	{"group reset-offsets", toWork, groupBehind, steps{command("group reset-offsets @ --topic @ --to-latest --execute"), committed(1)}},
	{"group delete-offsets", "delete group @; read topic @", groupBehind, steps{command("group delete-offsets @ --topic @ --yes"), committed(-1)}},
	{"group delete", "delete group @", groupBehind, steps{command("group delete @ --yes"), groupGone}},

	{"transaction list, transaction describe", "describe transactional-id @; describe topic @", all(topic("@"), openTransaction), steps{
		command("transaction list --open", "@"), command("transaction describe @", "Ongoing"),
	}},
	{"transaction find-hanging", "describe transactional-id @; read topic @", all(topic("@"), openTransaction), steps{
		command("transaction find-hanging --topic @ --silent-for 1ms", "No transaction hangs"),
	}},
	{"transaction abort", "write transactional-id @", all(topic("@"), openTransaction), steps{command("transaction abort @ --yes"), aborted}},

	{"user create, user password, user delete", "alter cluster", nil, steps{
		command("user create @ --generate", `(?P<password>\S+)`), logsIn("{password}"),
		command("user password @ --generate", `(?P<password>\S+)`), logsIn("{password}"),
		command("user delete @ --yes"), soon(command("user list", "!@")),
	}},
	{"user list", "describe cluster", nil, steps{command("user list", "admin")}},
	{"user key create, user key list, user key delete", "alter cluster", command("user create @ --generate"), steps{
		command("user key create @", `KEY_ID=(?P<key>\w+)`), spread, command("user key list @", "{key}"),
		command("user key delete {key} --yes"), soon(command("user key list @", "!{key}")),
	}},
	{"acl add, acl remove", "alter cluster", nil, steps{
		command("acl add @ --operator @"), spread, asAdmin(command("acl list --user @", "topic dlq.@")),
		command("acl remove @ --operator @ --yes"), soon(command("acl list --user @", "!allow")),
	}},
	{"acl list, acl check", "describe cluster", command("acl add @ read topic @"), steps{
		command("acl list topic @", "User:@"), command("acl check @ read topic @", "^yes"),
	}},
	{"quota set, quota remove", "alter-configs cluster", nil, steps{
		command("quota set --user @ produce=7MiB"), spread, asAdmin(command("quota list", "@.*7 ?MiB")),
		command("quota remove --user @"), soon(command("quota list", "!@")),
	}},
	{"quota list", "describe-configs cluster", command("quota set --user @ produce=7MiB"), steps{command("quota list", "@.*7 ?MiB")}},
	{"config describe", "describe-configs cluster", nil, steps{command("config describe", `min.insync.replicas +2`)}},
	{"config alter", "alter-configs cluster", nil, steps{
		command("config alter {node} -c log.cleaner.io.buffer.size=765432"), spread, command("config describe {node} -o json", "765432"),
		command("config alter {node} --delete-config log.cleaner.io.buffer.size"), soon(command("config describe {node} -o json", "!765432")),
	}},
	{"health", "", file("http.listen={http}\nhttp.ssl.keystore.location=unread.pem\n"), steps{command("health --config {file} --live --within 30s", "ok")}},

	{"apply (queue) (newer)", toCreate, nil, steps{
		applies("queues: [{name: @, partitions: 1}]"), wholeQueue,
		applies("queues: [{name: @, max_deliveries: 7}]"), queueHas(config("share.delivery.count.limit", "7")),
	}},
	{"apply (exact) (newer)", toCreate, nil, steps{
		applies("queues: [{name: @, max_deliveries: 7}]"), file("queues: [{name: @}]"), command("apply -f {file} --check", "not in the file: max_deliveries: 7"),
		command("apply -f {file} --exact", "~ max_deliveries: 7 ->"), spread, command("apply -f {file} --exact --check"),
	}},
	{"apply (topic) (newer)", "create,alter,alter-configs topic @", nil, steps{
		applies("topics: [{name: @}]"), applies("topics: [{name: @, partitions: 5, configs: {retention.ms: 30d}}]"), partitions("@", 5, 3),
	}},
	{"apply (absent) (newer)", toDestroyBare, bareQueue("@"), steps{
		applies("{queues: [{name: @, absent: true}], topics: [{name: @, absent: true}]}"), topicGone("@"),
	}},
	{"apply (AMQP) (newer)", toCreateBare + "; write topic @; create,read topic @-x", nil, steps{
		applies(definitions), asAdmin(connected(amqpPublish("@-x", ""))), ready("@", 1),
	}},
	{"apply (SQS and SNS) (newer)", toCreateBare + "; write topic @; create,read topic @-t", nil, steps{
		applies("{sqs_queues: [{name: @}], sns_topics: [{name: @-t}], sns_subscriptions: [{topic: @-t, queue: @}]}"), asAdmin(snsPublish), ready("@", 1),
	}},
	{"apply (schedule) (newer)", "read,write topic @", queue, steps{
		applies("schedules: [{name: @, topic: @, every: 24h}]"), applies("schedules: [{name: @, absent: true}]"),
	}},
	{"apply (user) (newer)", "alter cluster", nil, steps{
		applies("users: [{name: @-u, password_env: FANFOLD_PASSWORD, acls: [{operator: @}]}]"), applies("users: [{name: @-u, absent: true}]"),
	}},
	{"apply (own password) (newer)", "alter cluster", nil, steps{
		file("users: [{name: {user}, password_env: FANFOLD_USER}]"), fails(command("apply -f {file}"), "logged in.*--yes"), command("user list"),
	}},
	{"apply (quota) (newer)", "alter-configs cluster", nil, steps{
		applies("quotas: [{user: @, produce: 7MiB}]"), applies("quotas: [{user: @, absent: true}]"),
	}},
	{"apply (cluster) (newer)", "alter-configs cluster", nil, steps{
		file("cluster: [{configs: {log.cleaner.backoff.ms: 16001}}]"), command("apply -f {file} --dry-run", "16001"),
		applies("client_metrics: [{name: @, configs: {interval.ms: 1m}}]"), applies("client_metrics: [{name: @, configs: {interval.ms: 1m}, absent: true}]"),
	}},
	{"apply (group) (newer)", "alter-configs group @", nil, steps{
		applies("groups: [{name: @, configs: {fanfold.drain.ms: 1m}}]"), applies("groups: [{name: @, configs: {fanfold.drain.ms: 1m}, absent: true}]"),
	}},
	{"export (newer)", "describe,describe-configs cluster; read,describe-configs topic *; describe,describe-configs group *", queue, steps{
		command("export", "dead_letter_topic: dlq.@"),
	}},
	{"amqp import", toCreateBare + "; write topic @; create,read topic @-x", file(definitions), steps{
		command("amqp import {file}"), asAdmin(connected(amqpPublish("@-x", ""))), ready("@", 1),
	}},
	{"amqp vhost create, amqp vhost list", "create,describe topic v.@--.amq.default", nil, steps{
		command("amqp vhost create @"), command("amqp vhost list", "@"),
	}},
	{"amqp vhost delete", "delete topic v.@--.amq.default", virtualHost, steps{command("amqp vhost delete @"), missing("/api/vhosts/@")}},

	{"bench produce, bench consume, bench latency", "read,write topic @", topic("@"), steps{
		command("bench produce --topic @"+shortBench, someRecords),
		command("bench consume --topic @ -o json", someRecords),
		command("bench latency --topic @"+shortBench, someRecords),
	}},
	{"bench queue (newer)", "create,read,write,delete topic fanfold-bench-*; read,delete,alter-configs group fanfold-bench-*", nil, steps{
		command("bench queue -p 1 --groups 2 --fail-percent 10"+shortBench, `"finished": [1-9]`),
	}},
	{"bench mixed", "create,read,write,delete topic fanfold-bench-*", nil, steps{command("bench mixed -p 1 --behind-rate 100"+shortBench, someRecords)}},

	{"schedule create, schedule pause, schedule resume, schedule run, schedule reset, schedule delete (newer)", toPublish, queue, steps{
		command("schedule create @ --topic @ --every 24h --value "+job, "is created"), command("schedule pause @", "is paused"),
		command("schedule run @", "@:0:0"), ready("@", 1), command("schedule resume @", "is resumed"), command("schedule reset @", "is unchanged"),
		command("schedule create @ --topic @ --every 1s --value ticked", "is changed"), stored("@", "ticked"), command("schedule delete @ --yes"), scheduleGone,
	}},
	{"schedule take-over (newer)", toPublish, scheduled, steps{command("schedule take-over @", "is taken over")}},
	{"schedule list, schedule describe (newer)", "describe topic @", scheduled, steps{
		command("schedule list", "@ +@ +every 24h +active"), command("schedule describe @", "@:0:0", "!"+job), fails(command("schedule pause @"), "(?i)write"),
	}},
	{"schedule describe (dead job) (newer)", toPeek, all(scheduled, killJob), steps{command("schedule describe @", job, "@: dead")}},
	{"schedule list (another topic) (newer)", "write topic @-own", all(scheduled, bareQueue("@-own")), steps{
		command("schedule list", "!every"), fails(command("schedule describe @"), "may not describe"),
		fails(command("schedule create @ --topic @-own --every 1h"), "may not describe"), fails(command("schedule create @-new --topic @ --every 1h"), "(?i)write"),
	}},
}

const (
	toSeeCluster    = "describe cluster"
	toChangeCluster = "alter cluster"
)

// lopsided leaves node 3 with fewer replicas than the others.
var lopsided = all(command("topic create @ -p 2 -r 2"), spread, well, command("cluster reassign @ --to 1,2 --execute --wait"), well)

// clusterRows look at all partitions, so no other row may run beside them.
var clusterRows = []row{
	{"cluster status, cluster nodes", toSeeCluster, all(spread, well), steps{
		// Released programs, which run this row too, print "well".
		command("cluster status", `state +(healthy|well)`, `nodes +3 up`, `partitions +[1-9]`), command("cluster nodes -o json", `"id": 3`, `"replicas": [1-9]`),
	}},
	{"backup create, backup verify, cluster resume (newer)", "alter cluster", all(topicWithJob, well, backupFolder), steps{
		command("backup create {folder}", `Backup \d+`), command("backup verify {folder}", "is whole"), command("cluster resume", "is not on hold|holds nothing back"),
	}},
	{"cluster hold (since 0.7)", "alter cluster", well, steps{command("cluster hold", "on hold"), command("cluster resume", "is resumed")}},
	{"backup keygen, backup create (the role, encrypted) (newer)", "read cluster", all(topicWithJob, well, backupFolder), steps{
		command("backup keygen {folder}/key", "(?P<public>age1\\w+)"), command("backup create {folder} --encrypt-to {public}", `Backup \d+`),
		command("backup verify {folder} --identity {folder}/key", "is whole"),
		fails(command("cluster resume"), "alter"), fails(command("acl add @ --backup"), "alter"), fails(command("cluster declare-store-lost --yes"), "alter"),
	}},
	{"backup restore (newer)", "alter cluster; create,write topic @-again", all(topicWithJob, well, backupFolder), steps{
		command("backup create {folder}"), command("backup restore {folder} --topic @ --as @-again", "has 1 record"), stored("@-again", job),
	}},
	{"cluster recover", toChangeCluster, all(spread, well), steps{command("cluster recover", "nothing to recover")}},
	{"cluster reassign", toChangeCluster, all(topicWithJob, well), steps{
		command("cluster reassign @ --to 1,2 --execute --wait"), partitions("@", 1, 2), stored("@", job),
	}},
	{"cluster rebalance", toChangeCluster, lopsided, steps{
		command("cluster rebalance --execute --wait -o json", `"topic": "@"`), rebalanced,
	}},
	{"cluster protect (newer)", toChangeCluster, lopsided, steps{
		command("cluster protect @ --execute --wait -o json", `"topic": "@"`), soon(command("cluster protect @", "No replica has to move")),
	}},
	{"cluster status with risks (newer)", "describe cluster", all(lopsided, command("topic create @.all -r 3 -c min.insync.replicas=3"), well), steps{
		command("cluster status", `fewer than three replicas: without node`, `min.insync.replicas is too high`),
	}},
	{"cluster can-stop (newer)", "describe cluster", all(topicWithJob, well), steps{command("cluster can-stop 2 --wait", "Node 2 can stop")}},
	{"cluster replace (newer)", toChangeCluster, all(topicWithJob, well), steps{replacedDisk, well, stored("@", job)}},
	{"cluster add, cluster decommission", "alter,alter-configs cluster", all(spareNode, soon(command("cluster status", `nodes +4 up`))), steps{
		command("cluster add {spare} --execute --wait -o json", `"topic": `, `"done": true`), spread, well,
		command("cluster decommission {spare} --execute --wait"), soon(command("cluster status", `nodes +3 up`)),
	}},
}

// rebalanced waits until the caller's program finds no replica to move. Today's program may find more than a released
// one, because it also spreads each topic's leaders.
func rebalanced(c *caller) error {
	checker := c.administrator()
	checker.client = c.client
	return poll(func() error { return command("cluster rebalance", "No replica has to move")(checker) })
}

// backupFolder makes the empty folder {folder}.
func backupFolder(c *caller) error {
	c.values["folder"] = c.t.TempDir()
	return nil
}

// replacedDisk gives a fourth node a replica, replaces that node's disk, and removes the node again.
func replacedDisk(c *caller) error {
	n := c.startNode(c.t, freeAddress(c.t))
	c.values["spare"] = strconv.Itoa(n.id)
	lose := func(*caller) error {
		n.process.Kill()
		return os.RemoveAll(n.dir)
	}
	start := func(*caller) (err error) {
		n.process, err = proctest.Start(n.options)
		return err
	}
	replace := func(c *caller) error { // as the user; it is refused until the node counts as down
		return poll(func() error { return command("cluster replace {spare} --execute", "It will copy")(c) })
	}
	joined := asAdmin(soon(command("cluster status", `nodes +4 up`)))
	return all(
		joined, asAdmin(command("cluster reassign @ --to {spare},1,2 --execute --wait")), lose, replace, start, joined,
		asAdmin(command("cluster decommission {spare} --execute --wait")), asAdmin(soon(command("cluster status", `nodes +3 up`))),
	)(c)
}

// spareNode starts the node {spare}. If the row fails, it removes the node, so that later rows find a healthy cluster.
func spareNode(c *caller) error {
	c.values["spare"] = strconv.Itoa(c.startNode(c.t, freeAddress(c.t)).id)
	c.t.Cleanup(func() {
		if c.t.Failed() {
			c.ctx = context.WithoutCancel(c.ctx)
			must(c.t, asAdmin(command("cluster decommission {spare} --execute --wait"))(c))
		}
	})
	return nil
}
