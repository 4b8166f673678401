//go:build processes

package production

// library runs a case of testdata/library on the queue @.
func library(name string, want ...string) step { return command(name+" @", want...) }

var libraryRows = []row{
	{"Publish, PublishAsync, PublishBatch", toPublish, queue, steps{library("Publish"), ready("@", 3)}},
	{"Publish (ignored priority) (newer)", toPublish, queue, steps{library("Priority", "ignores Message.Priority"), ready("@", 1)}},
	{"Receive (RequireQueue) (newer)", toWork, topicWithJob, steps{
		fails(library("RequireQueue"), "there is no such queue"), asAdmin(command("queue create @")), library("RequireQueue"),
	}},
	{"Receive (old jobs of a new group) (newer)", toWork, topicWithJob, steps{library("OldJobs", "jobs_at_most=1")}},
	{"CreateQueue", toCreate, nil, steps{library("CreateQueue"), wholeQueue, spread, library("CreateQueue")}},
	{"Depth, Advice", toCount, queueWithJob, steps{library("Depth", "Ready:1 "), library("Advice", `State:\w`)}},
	{"Subscribe", toWork, queueWithJob, steps{library("Subscribe", job), ready("@", 0)}},
	{"Subscribe (new group)", toCreate, topicWithJob, steps{library("Subscribe", job), ready("@", 0), wholeQueue}},
	{"Subscribe (no right to dead letters) (newer)", toCreateBare, topicWithJob, steps{fails(library("Subscribe"), "dlq.@"), queueGone}},
	{"Subscribe (new group of a worker)", toWork, topicWithJob, steps{library("Subscribe", job)}},
	{"Subscribe (deleted queue)", toWork, all(queue, command("queue delete @ --yes")), steps{fails(library("Subscribe"), "the queue was deleted")}},
	{"SubscribeBatch", toWork, queueWithJob, steps{library("SubscribeBatch", job), ready("@", 0)}},
	{"SubscribeInOrder", toWork, topicWithJob, steps{library("SubscribeInOrder", job), committed(1)}},
	{"SubscribeBatchInOrder, Lag (since 0.8)", toWork, topicWithJob, steps{
		library("Lag", "Messages:1 "), library("SubscribeBatchInOrder", job), committed(1), library("Lag", "Messages:0 "),
	}},
	{"CreateTopic (since 0.8)", "create,describe topic @", nil, steps{library("CreateTopic"), partitions("@", 2, 3)}},
	{"Read (since 0.8)", "read topic @", topicWithJob, steps{library("Read", job)}},
	{"Receive, Next, Extend, Ack, Wait, Close", toWork, queueWithJob, steps{library("Ack", job), ready("@", 0)}},
	{"GiveBack, Reject", toWork, queueWithJob, steps{library("GiveBack", job), ready("@", 1), library("Reject", job), dead(1)}},
	{"Nack, Release", toWork, queueWithJob, steps{
		library("Nack", job), queueHas(`"delayed":1`), asAdmin(publish), library("Release", job), queueHas(`"delayed":2`),
	}},
	{"AckWith, AckAllWith", toWork + "; write topic @-results", all(queueWithJob, bareQueue("@-results")), steps{
		library("AckWith"), ready("@", 0), addJob, library("AckAllWith"), ready("@", 0), stored("@-results", job+".*"+job),
	}},
	{"PublishJob (newer)", toPublish, queue, steps{library("PublishJob", "@:0:0")}},
	{"PublishJobs (since 0.6)", toPublish, command("queue create @ -p 1 --dedup-window 5m"), steps{
		library("PublishJobs", "Name:@:0:0 Duplicate:false DuplicateUnknown:false", "Name:@:0:0 Duplicate:true"),
	}},
	{"SetResult (since 0.7)", toWork, all(keepsResults, publish), steps{library("SetResult"), asAdmin(command("job wait @:0:0", "^the-result"))}},
	{"Wait, Decode (result) (since 0.7)", toLookUp, succeededJob, steps{library("Wait", "the-result")}},
	{"Jobs, Get, Find, Name (newer)", toPeek, all(deadJob, addJob), steps{
		library("Get", "State:dead .*bad-address"), library("Find", "@:0:0 dead", "@:0:1 ready"),
	}},
	{"Reschedule, RunNow, Cancel (newer)", toChangeJob, queueWithJob, steps{
		library("Reschedule", "State:delayed"), library("RunNow", "State:ready"), library("Cancel", "State:finished"), ready("@", 0),
	}},
	{"Retry, Delete (newer)", toRedrive, deadJob, steps{library("Retry", "State:ready"), dead(0), killJob, library("Delete"), dead(0)}},
	{"Retry (edit) (newer)", toEditJob, deadJob, steps{library("Edit", "@:0:1"), dead(0), stored("@", "corrected")}},
	{"Redrive (newer)", toRedrive, deadJob, steps{library("Redrive", "Jobs:1 .*Complete:true"), ready("@", 1), dead(0)}},
	{"Snooze (newer)", toWork, queueWithJob, steps{library("Snooze"), queueHas(`"snoozed":1`)}},
	{"Interrupt, Fail, Attempt (since 0.6)", toWork, queueWithJob, steps{library("Interrupt", "attempt 1"), library("Fail", "attempt 1")}},
	{"CancelRunning (newer)", toChangeJob, all(queueWithJob, take), steps{library("CancelRunning", "State:finished")}},

	{"(role producer)", "--producer @", queue, steps{balanced(library("Publish")), ready("@", 3)}},
	{"(role worker)", "--worker @", queueWithJob, steps{balanced(library("Subscribe", job)), ready("@", 0)}},
	{"(role operator)", "--operator @", nil, steps{
		balanced(library("CreateQueue")), wholeQueue, spread, addJob, library("Depth", "Ready:1 "), library("Advice", `State:\w`),
	}},

	{"Schedules, Create, List, Pause, Resume, Reset (newer)", toPublish, queue, steps{
		library("Schedules", "State:paused", "LastJob:@:0:0", "1 listed"), ready("@", 1), scheduleGone,
	}},
	{"TakeOver (newer)", toPublish, queue, steps{library("TakeOver", "Owner:User:user"), scheduleGone}},
}
