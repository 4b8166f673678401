//go:build processes

package main

import (
	"strings"
	"testing"
)

func TestApplyListsSettingsBeyondAnEntry(t *testing.T) {
	t.Parallel()
	startDeclaring(t)
	for _, c := range []struct{ first, second, shown string }{
		{"queues: [{name: a, ttl: 1h, backoff: 5s}]", "queues: [{name: a}]", "ttl: 1h;"},
		{"queues: [{name: b, dead_letter_queue: a}]", "queues: [{name: b}]", "dead_letter_queue: a; --exact makes it dlq.b"},
		{"queues: [{name: c, dead_letter_topic: ''}]", "queues: [{name: c}]", "none; --exact makes it dlq.c"},
		{"queues: [{name: d, push: 'http://127.0.0.1:1/in'}]", "queues: [{name: d}]", "push: http://127.0.0.1:1/in;"},
		{"queues: [{name: e, backoff: 2h, rate: 5/s}]", "queues: [{name: e, backoff: 2h}]", "rate: 5/s"},
		{"queues: [{name: f, group: g, rate: 5/s}, {name: h, group: g}]", "queues: [{name: f, group: g}, {name: h, group: g}]", "rate"},
		{"sqs_queues: [{name: i, attributes: {DelaySeconds: 5, MessageRetentionPeriod: 60}}]", "sqs_queues: [{name: i}]", "DelaySeconds: 5"},
		{"{sqs_queues: [{name: j.fifo}], queues: [{name: j.fifo, max_length: 5}]}", "sqs_queues: [{name: j.fifo}]", "max_length: 5"},
		{"{amqp_queues: [{name: k}], queues: [{name: k, max_deliveries: 3}]}", "amqp_queues: [{name: k}]", "max_deliveries: 3"},
		{"queues: [{name: l, push: 'http://127.0.0.1:1', push_timeout: 9s}]", "queues: [{name: l, push: 'http://127.0.0.1:1'}]", "push_timeout: 9s"},
		{"queues: [{name: m, max_length: 64MiB}]", "queues: [{name: m}]", "max_length: 64MiB; --exact makes it none"},
		{"{queues: [{name: o}], groups: [{name: o, configs: {share.record.lock.duration.ms: 45000}}]}", "queues: [{name: o}]", "visibility: 45s"},
		{"sqs_queues: [{name: p, attributes: {VisibilityTimeout: 60}}]", "sqs_queues: [{name: p}]", "VisibilityTimeout: 60;"},
		{
			"{sns_topics: [{name: s}], sns_subscriptions: [{topic: s, queue: i, attributes: {FilterPolicy: {a: [b]}, FilterPolicyScope: MessageBody}}]}",
			"sns_subscriptions: [{topic: s, queue: i}]", "FilterPolicy: {",
		},
	} {
		succeed(t, c.first, "apply", "-f", "-")
		succeed(t, c.first, "apply", "-f", "-", "--exact", "--check")
		want(t, succeed(t, c.second, "apply", "-f", "-"), "not in the file", c.shown)
		want(t, succeed(t, c.second, "apply", "-f", "-", "--check"), c.shown)
		if r := fanfold(t, c.second, "apply", "-f", "-", "--exact", "--check"); r.status != exitFailed || r.stderr != "" {
			t.Errorf("an exact check of %s: %+v", c.second, r)
		}
		succeed(t, c.second, "apply", "-f", "-", "--exact")
		if out := succeed(t, c.second, "apply", "-f", "-", "--check"); strings.Contains(out, "not in the file") {
			t.Errorf("after an exact run: %s", out)
		}
	}
}

func TestApplyFindsNothingBeyondItsOwnFileOrAnExport(t *testing.T) {
	t.Parallel()
	for _, file := range []string{fileOfAllKinds(t), exportedDefinitions} {
		startDeclaring(t, "--apply", file)
		succeed(t, "", "queue", "pause", "emails")
		succeed(t, "", "apply", "-f", file, "--exact", "--check")
		succeed(t, succeed(t, "", "export"), "apply", "-f", "-", "--exact", "--check")
	}
}

func TestApplySaysThatItMayNotSeeAllSettings(t *testing.T) {
	t.Parallel()
	asUser := applyAsUser(t, "[{allow: describe, topic: a}]")
	const file = "amqp_queues: [{name: a}]\n"
	succeed(t, file+"queues: [{name: a, ttl: 1h}]", "apply", "-f", "-")
	if r := fanfold(t, file, asUser...); r.status != exitOK || !strings.Contains(r.stderr, "describe-configs") || strings.Contains(r.stdout, "ttl") {
		t.Errorf("%+v", r)
	}
	fail(t, exitFailed, "describe-configs", file, append(asUser, "--exact", "--check")...)
}

func TestApplyExactStopsAtWhatCannotBeUndoneOrChanged(t *testing.T) {
	t.Parallel()
	startDeclaring(t)
	succeed(t, "queues: [{name: a, push: 'http://127.0.0.1:1/in?key=secret'}]", "apply", "-f", "-")
	exported := succeed(t, "", "export")
	want(t, succeed(t, exported, "apply", "-f", "-"), "push: http://127.0.0.1:1/in;")
	fail(t, exitFailed, "it ends a push", exported, "apply", "-f", "-", "--exact")
	want(t, succeed(t, exported, "apply", "-f", "-", "--exact", "--yes"), "changed: 1")

	succeed(t, "amqp_queues: [{name: b, policy_arguments: {x-message-ttl: 1000}}]", "apply", "-f", "-")
	want(t, succeed(t, "amqp_queues: [{name: b}]", "apply", "-f", "-"), `policy_arguments: {"x-message-ttl":1000}`)
	fail(t, exitFailed, "cannot change", "amqp_queues: [{name: b}]", "apply", "-f", "-", "--exact")
}
