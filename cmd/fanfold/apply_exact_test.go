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
		{"queues: [{name: a, ttl: 1h, backoff: 5s}]", "queues: [{name: a}]", "ttl: 3600000"},
		{"queues: [{name: b, dead_letter_queue: a}]", "queues: [{name: b}]", "makes it dlq.b"},
		{"queues: [{name: c, dead_letter_topic: ''}]", "queues: [{name: c}]", "none; --exact makes it dlq.c"},
		{"queues: [{name: d, push: 'http://127.0.0.1:1/in?key=secret'}]", "queues: [{name: d}]", "push: http://127.0.0.1:1/in;"},
		{"queues: [{name: e, backoff: 2h, rate: 5/s}]", "queues: [{name: e, backoff: 2h}]", "rate: 5/s"},
		{"queues: [{name: f, group: g, rate: 5/s}, {name: h, group: g}]", "queues: [{name: f, group: g}, {name: h, group: g}]", "rate"},
		{"sqs_queues: [{name: i, attributes: {DelaySeconds: 5, MessageRetentionPeriod: 60}}]", "sqs_queues: [{name: i}]", "DelaySeconds: 5"},
		{"{sqs_queues: [{name: j.fifo}], queues: [{name: j.fifo, max_length: 5}]}", "sqs_queues: [{name: j.fifo}]", "max_length: 5"},
		{"{amqp_queues: [{name: k}], queues: [{name: k, max_deliveries: 3}]}", "amqp_queues: [{name: k}]", "max_deliveries: 3"},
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
