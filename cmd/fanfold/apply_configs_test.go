//go:build processes

package main

import (
	"path/filepath"
	"testing"
)

func TestApplyKeepsAConfigThatEqualsTheDefault(t *testing.T) {
	t.Parallel()
	startDeclaring(t)
	succeed(t, "", "topic", "create", "orders")
	const file = "topics: [{name: orders, configs: {retention.ms: 7d, cleanup.policy: delete}}]"
	succeed(t, file, "apply", "-f", "-")
	succeed(t, "", "config", "alter", "-c", "log.retention.ms=3600000")
	succeed(t, file, "apply", "-f", "-", "--check")
}

func TestApplyTakesOtherSpellingsOfAConfig(t *testing.T) {
	t.Parallel()
	startDeclaring(t)
	const file = "topics: [{name: orders, configs: {min.cleanable.dirty.ratio: 0.10, cleanup.policy: 'compact, delete', preallocate: False}}]"
	succeed(t, file, "apply", "-f", "-")
	succeed(t, file, "apply", "-f", "-", "--check")
	succeed(t, "topics: [{name: orders, configs: {cleanup.policy: 'delete,compact'}}]", "apply", "-f", "-", "--check")
}

func TestApplyGivesAStreamNoDefaultRetention(t *testing.T) {
	t.Parallel()
	startDeclaring(t)
	const stream = "amqp_queues: [{name: events, arguments: {x-queue-type: stream, x-max-age: 30D}}]\n"
	fail(t, exitUsage, "line 2: this entry decides how long", stream+"topics: [{name: events}]", "apply", "-f", "-")
	succeed(t, stream+"topics: [{name: events, configs: {retention.ms: 30d}}]", "apply", "-f", "-")
	want(t, succeed(t, "", "export"), "made_by_queue: false", "x-queue-type: stream")
}

func TestApplyAddsPartitionsToANewQueueOfAGateway(t *testing.T) {
	t.Parallel()
	startDeclaring(t)
	const file = "sqs_queues: [{name: a}]\nqueues: [{name: a, partitions: 2}]"
	succeed(t, file, "apply", "-f", "-")
	succeed(t, file, "apply", "-f", "-", "--check")
}

func TestServeCheckRefusesSettingsThatWouldStopANode(t *testing.T) {
	t.Parallel()
	for name, wrong := range map[string]string{
		"remote.storage.url":     "s3://logs?endpoint=http://127.0.0.1:1&regoin=a",
		"push.allowed.hosts":     "http://127.0.0.1/jobs",
		"sns.http.allowed.hosts": "127.0.0.1/99",
	} {
		fail(t, exitUsage, name+": ", "", "serve", "--check", "--data-dir", t.TempDir(), "--set", name+"="+wrong)
	}
}

func TestServeCheckRefusesAFileThatWouldStopANewCluster(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for wrong, text := range map[string]string{
		"topics:\n- name: a\n  configs: {retention.mss: 1}": "line 3: topic a: ",
		"topics: [{name: a, configs: {segment.bytes: 1}}]":  "segment.bytes",
		"queues: [{name: a b}]":                             "queue a b",
		"queues: [{name: a, overflow: spill}]":              "spill",
		"schedules: [{name: a, topic: a, cron: daily}]":     "line 1: schedule a: cron",
		"schedules: [{name: a b, topic: a, every: 1h}]":     "not a name",
		"quotas: [{user: a, produce: fast}]":                "produce: ",
		"exchanges: [{name: a}]":                            "--amqp",
		"sqs_queues: [{name: a}]":                           "--sqs",
		"users: [{name: a, acls: [{worker: a}]}]":           "--secure",
	} {
		fail(t, exitUsage, text, "", "serve", "--check", "--data-dir", dir, "--apply", saveText(t, filepath.Join(dir, "file"), wrong))
	}
	check := []string{"serve", "--check", "--data-dir", dir, "--secure", "--apply", "-"}
	fail(t, exitUsage, "reed", "users: [{name: a, acls: [{allow: reed, topic: a}]}]", check...)
	const tiered = "topics: [{name: a, configs: {remote.storage.enable: true}}]"
	fail(t, exitUsage, "remote.storage.url", tiered, check...)
	succeed(t, tiered, append(check, "--set", "remote.storage.url=file:///store")...)
	for _, right := range []string{fileOfAllKinds(t), exportedDefinitions} {
		succeed(t, "", "serve", "--check", "--data-dir", dir, "--secure", "--sqs", "--amqp", "--apply", right)
	}
}

func TestConfigsThatKafka4HasRemovedHaveNoEffect(t *testing.T) {
	t.Parallel()
	startDeclaring(t)
	const note = "message.format.version has no effect"
	want(t, fanfold(t, "", "topic", "create", "a", "-c", "message.format.version=2.8", "-c", "retention.ms=90d").stderr, note)
	altered := fanfold(t, "", "topic", "alter", "a", "-c", "message.format.version=3.0-IV1")
	want(t, altered.stderr, note)
	want(t, altered.stdout, "no effect")
	succeed(t, "", "topic", "alter", "a", "--delete-config", "message.format.version")
	want(t, succeed(t, "", "topic", "describe", "a"), "90d")

	succeed(t, "old\n", "produce", "a")
	const shorter = "topics: [{name: a, configs: {message.format.version: '2.8', retention.ms: 0}}]"
	want(t, fanfold(t, shorter, "apply", "-f", "-", "--dry-run").stdout, "it removes 1 record")

	const file = "topics: [{name: b, configs: {message.format.version: '2.8', message.timestamp.difference.max.ms: 1h, cleanup.policy: compact}}]"
	want(t, succeed(t, file, "apply", "-f", "-"), note)
	succeed(t, file, "apply", "-f", "-", "--check")
	want(t, succeed(t, "", "topic", "describe", "b"), "compact")
}
