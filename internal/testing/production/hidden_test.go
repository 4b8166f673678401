//go:build processes

package production

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// The rows of this file check that "the user may not see it" is not taken for "it is not there".

var (
	hiddenTopic   = bareQueue("@-hidden?group=@")
	onlyOwnDead   = all(spread, queueHas(`"dead_letter_topic":"[^"]`), asAdmin(api("GET /v1/queues/@-hidden?group=@", "", `!"dead_letter_topic":"[^"]`)))
	hiddenGroup   = all(bareQueue("@?group=@-hidden"), publish)
	hiddenJobKept = all(spread, ready("@?group=@-hidden", 1), stored("@", job))
)

const otherGroup = "a share group that you may not describe works on topic @"

var hiddenRows = []row{
	// Dead letters would copy the records of a topic that the user may not read to one that it may. So
	// the other queue of the group gets none.
	{"dead letters (command line)", toCreate, all(bareQueue("@"), hiddenTopic), steps{
		command("queue create @ --dead-letters=dlq.@"), onlyOwnDead,
	}},
	{"dead letters (HTTP)", toCreate, all(bareQueue("@"), hiddenTopic), steps{
		api("PUT /v1/queues/@", `{"dead_letter_topic":"dlq.@"}`), onlyOwnDead,
	}},
	{"dead letters (SQS)", toConfigureQueue + "; write topic @-dead", all(sqsQueue, sqsDeadQueue, hiddenTopic), steps{
		sqs("SetQueueAttributes", queueURL+","+redrivePolicy), onlyOwnDead,
	}},

	{"delete (command line)", toDestroy, all(queue, hiddenGroup), steps{fails(command("queue delete @ --topics --yes"), otherGroup), ready("@", 1), hiddenJobKept}},
	{"delete (HTTP)", toDestroy, all(queue, hiddenGroup), steps{fails(api("DELETE /v1/queues/@?topics=true", ""), otherGroup), ready("@", 1), hiddenJobKept}},
	{"delete (SQS)", toDestroyBare, all(sqsQueue, hiddenGroup), steps{sqs("DeleteQueue", queueURL), queueGone, hiddenJobKept}},
	{"delete (AMQP)", toDestroyBare, all(amqpQueue, hiddenGroup), steps{connected(deleteQueue), queueGone, hiddenJobKept}},
	{"delete (the group has another topic)", toDelete, all(bareQueue("@"), hiddenTopic), steps{
		command("queue delete @ --yes", "!hidden"), queueGone, asAdmin(bareQueue("@")),
		api("DELETE /v1/queues/@", ""), queueGone, ready("@-hidden?group=@", 0),
	}},
	{"delete (dead letters of another queue)", toDestroyBare, all(bareQueue("@"), command("queue create @-hidden -p 1 --dead-letter-queue @")), steps{
		fails(command("queue delete @ --topics --yes"), "has its dead letters in topic @"), ready("@", 0),
	}},
	{"list (with the names of all groups)", toCount + "; describe cluster", all(bareQueue("@"), hiddenGroup), steps{command("queue list", "@ +@ ", "!hidden")}},
	{"add partitions (order by key)", "alter topic @", command("queue create @ -p 1 --no-dead-letters -c fanfold.delivery.order=key"), steps{
		fails(command("topic alter @ -p 2"), "not known whether a queue"), partitions("@", 1, 3),
	}},
	{"produce (size limit)", toPublish, all(command("topic create @ -c max.message.bytes=3000000"), file(strings.Repeat("x", 2_000_000))), steps{
		command("produce @ --files {file}"), soon(command("topic describe @ -o json", `"end_offset": 1\b`)),
	}},
	{"redrive (no right to remove dead letters)", toPurge + "; describe-configs group @; read topic dlq.@; read group dlq.@", deadJob, steps{
		fails(command("queue redrive @ --yes"), "delete group dlq.@"), ready("@", 0), dead(1),
	}},
	{"redrive (no right to a former dead-letter topic) (newer)", toRedrive + "; read topic dlq.@-new; read,delete group dlq.@-new",
		all(deadJob, command("queue create @ --dead-letters=dlq.@-new"), spread), steps{
			fails(command("queue redrive @ --from dlq.@ --yes"), "describe-configs topic dlq.@"), ready("@", 0),
		}},
	{"dead letters in a hidden queue of AMQP (newer)", toRedrive, all(
		connected(declare("@-dead", "")),
		connected(declare("@", "x-dead-letter-exchange= x-dead-letter-routing-key=@-dead"), spread, addJob, get(basicReject)), ready("@-dead", 1),
	), steps{
		fails(command("queue peek @ --state dead"), "may not see"), fails(command("queue purge @ --dead-letters --yes"), "may not see"),
		fails(command("queue redrive @ --from @-dead --yes"), "describe group @-dead"), fails(command("job retry @:0:0 --from @-dead"), "describe group @-dead"),
		command("job show @:0:0", `state +dead`, "!@-dead"), ready("@-dead", 1),
	}},
	{"delete (console)", toDestroy, all(queue, hiddenGroup), steps{page("/group/delete?name=@"), submit(""), queueGone, hiddenJobKept}},
}

var replicaCounts = regexp.MustCompile(`"replicas(_after)?": \d+|cannot move`)

// asForAdmin checks that a verb counts the same replicas as for the administrator.
func asForAdmin(line string) step {
	return func(c *caller) error {
		call, a := command(line+" -o json"), c.administrator()
		err := call(c)
		adminErr := call(a)
		got, want := replicaCounts.FindAllString(c.answer, -1), replicaCounts.FindAllString(a.answer, -1)
		if (err == nil) != (adminErr == nil) || len(want) == 0 || !slices.Equal(got, want) {
			return errors.Join(fmt.Errorf("%s: the user is told %q, and the administrator %q", line, got, want), err, adminErr)
		}
		return nil
	}
}

var hiddenClusterRows = []row{
	{"cluster verbs", "describe,alter cluster", all(spread, well), steps{
		asForAdmin("cluster status"), asForAdmin("cluster add 3"), asForAdmin("cluster rebalance"), asForAdmin("cluster decommission 3"),
	}},
	{"plan with hidden queues", "describe,alter cluster", all(queue, publish, ready("@", 1), spread, well), steps{
		command("cluster rebalance", "may spread queues unevenly"), asAdmin(command("cluster rebalance", "!unevenly")),
	}},
}
