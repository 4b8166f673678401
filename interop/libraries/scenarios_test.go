package libraries

import (
	"slices"
	"syscall"
	"testing"
)

var (
	all = []library{
		{"go", []string{installed("driver")}},
		{"typescript", []string{"node", installed("js/driver.mjs")}},
		{"python", []string{python, "drivers/driver.py"}},
	}
	// Python runs and stops async handlers in another way than plain ones.
	allHandlers = append(slices.Clone(all), library{"python-async", []string{python, "drivers/driver.py", "--async"}})
	// These use named tasks in place of plain jobs.
	allTasks = withTasks(all)
	// Only these take jobs over HTTP. Go uses Kafka's protocol.
	overHTTP = all[1:]
	// Python has several drivers for PostgreSQL. Its plain driver uses psycopg 3.
	allDatabases = slices.Concat(all, pythonWith("psycopg2", "psycopg-async", "asyncpg", "sqlalchemy", "sqlalchemy-async"))
)

func pythonWith(drivers ...string) (with []library) {
	for _, name := range drivers {
		with = append(with, library{name, []string{python, "drivers/driver.py", name}})
	}
	return with
}

// scenarios is what every library must pass. The slow ones come first.
var scenarios = []struct {
	name      string
	libraries []library
	run       func(*stage)   // on the cluster that the scenarios share
	fault     syscall.Signal // in place of run: what a node gets in a failover
}{
	{name: "silent-node", libraries: all, fault: syscall.SIGSTOP},
	{name: "killed-node", libraries: slices.Concat(all, allTasks), fault: syscall.SIGKILL},
	{name: "late-crashes", libraries: all, run: lateCrashes},
	{name: "limited-pause", libraries: all, run: limitedPause},
	{name: "crashing-job", libraries: all, run: crashingJob},
	{name: "long-job", libraries: allHandlers, run: longJob},
	{name: "lost-job", libraries: allHandlers, run: lostJob},
	{name: "killed-worker", libraries: all, run: killedWorker},
	{name: "hanging-job", libraries: allHandlers, run: hangingJob},
	{name: "timed-out-job", libraries: all, run: timedOutJob},
	{name: "deploys", libraries: allHandlers, run: deploys},
	{name: "killed-in-shutdown", libraries: allHandlers, run: killedInShutdown},
	{name: "snooze-at-shutdown", libraries: allHandlers, run: snoozeAtShutdown},
	{name: "errors-in-shutdown", libraries: allHandlers, run: errorsInShutdown},
	{name: "blocked-job", libraries: allHandlers[1:], run: blockedJob},
	{name: "blocked-job-stopped", libraries: overHTTP, run: blockedJobStopped},
	{name: "blocked-job-redelivered", libraries: overHTTP, run: blockedJobRedelivered},
	{name: "blocked-job-in-order", libraries: overHTTP, run: blockedJobInOrder},
	{name: "lost-take", libraries: overHTTP, run: lostTake},
	{name: "cancelled-job", libraries: allHandlers, run: cancelledJob},
	{name: "deleted-queue", libraries: all, run: deletedQueue},
	{name: "sigterm", libraries: allHandlers, run: terminatedWorker},
	{name: "answers", libraries: allHandlers, run: answers},
	{name: "results", libraries: slices.Concat(allHandlers, allTasks), run: results},
	{name: "error-details", libraries: allHandlers, run: errorDetails},
	{name: "last-attempts", libraries: all, run: lastAttempts},
	{name: "snooze", libraries: all, run: snoozedJob},
	{name: "burst", libraries: all, run: burst},
	{name: "undecodable", libraries: all, run: undecodableValue},
	{name: "undecodable-kept", libraries: all, run: undecodableKept},
	{name: "untyped-values", libraries: all, run: untypedValues},
	{name: "passed-headers", libraries: all, run: passedHeaders},
	{name: "job-ids", libraries: all, run: jobIDs},
	{name: "middleware", libraries: allHandlers, run: middleware},
	{name: "schedules", libraries: all, run: schedules},
	{name: "cancel-and-retry", libraries: all, run: cancelAndRetry},
	{name: "declare-after-delete", libraries: all, run: declareAfterDelete},
	{name: "work-batches", libraries: all, run: workInBatches},
	{name: "publish", libraries: all, run: publishOptions},
	{name: "outbox", libraries: allDatabases, run: publishByOutbox},
	{name: "publish-batch", libraries: all, run: publishBatch},
	{name: "declare", libraries: all, run: declareAndFanOut},
	{name: "token-and-traceparent", libraries: all, run: tokenAndTrace},
	{name: "task-languages", libraries: allTasks, run: tasksAcrossLanguages},
	{name: "task-bulk", libraries: allTasks, run: tasksInBulk},
	{name: "task-schedule", libraries: allTasks, run: scheduledTask},
	{name: "task-outbox", libraries: allTasks, run: tasksByOutbox},
	{name: "task-deploy", libraries: allTasks, run: rollingDeploy},
	{name: "task-invalid", libraries: allTasks, run: invalidTasks},
	{name: "task-new-queue", libraries: allTasks, run: newTaskQueue},
	{name: "task-existing-queue", libraries: allTasks, run: existingTaskQueue},
	{name: "task-answers", libraries: allTasks, run: answers},
	{name: "task-sigterm", libraries: allTasks, run: terminatedWorker},
	{name: "task-certificate", libraries: allTasks, run: untrustedCertificate},
	{name: "wrong-password", libraries: all, run: wrongPassword},
	{name: "untrusted-certificate", libraries: all, run: untrustedCertificate},
	{name: "missing-right", libraries: all, run: missingRight},
}

func TestScenarios(t *testing.T) {
	t.Parallel()
	shared := startCluster(t)
	for _, scenario := range scenarios {
		if scenario.run == nil {
			t.Run(scenario.name, func(t *testing.T) {
				t.Parallel()
				failover(t, scenario.libraries, scenario.fault)
			})
			continue
		}
		for _, l := range scenario.libraries {
			t.Run(scenario.name+"/"+l.name, func(t *testing.T) {
				t.Parallel()
				scenario.run(&stage{t, shared, l, scenario.name + "-" + l.name})
			})
		}
	}
}
