//go:build ci || processes

package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/httpwire"
)

func TestApplyMakesTheRouteOfDeadLettersBeforeAnyPolicy(t *testing.T) {
	t.Parallel()
	startExportNode(t, nil)
	before, after, _ := strings.Cut(succeed(t, `
policies:
  - {name: first, pattern: ^other$, definition: {max-length: 1}}
  - {name: second, pattern: ^orders$, definition: {dead-letter-exchange: dead}}
exchanges: [{name: dead}, {name: onward}]
amqp_queues: [{name: orders}, {name: parked}]
bindings: [{source: dead, exchange: onward}, {source: onward, queue: parked}]
`, "apply", "-f", "-"), "policy first")
	want(t, before, "binding dead", "binding onward", "amqp queue parked")
	want(t, after, "amqp queue orders")
}

// A policy's route pulls a second queue on the topic to the front. The AMQP queue must still create that topic.
func TestApplyLetsAnAMQPQueueCreateItsEscapedTopic(t *testing.T) {
	t.Parallel()
	startExportNode(t, nil)
	before, _, _ := strings.Cut(succeed(t, `
vhosts: [{name: prod}]
policies: [{name: all, pattern: ^other$, definition: {dead-letter-exchange: dead}}]
exchanges: [{name: dead}]
amqp_queues: [{name: emails, vhost: prod}]
queues: [{name: v.prod--.emails, group: team}]
bindings: [{source: dead, queue: v.prod--.emails~team}]
`, "apply", "-f", "-"), "queue v.prod--.emails (group team)")
	want(t, before, "amqp queue emails in prod")
}

func TestApplyKeepsADefaultThatItsPolicyWouldReplace(t *testing.T) {
	t.Parallel()
	startExportNode(t, nil)
	succeed(t, "amqp_queues: [{name: a}]", "apply", "-f", "-")
	const file = "{policies: [{name: p, pattern: ^a$, definition: {max-length: 25}}], queues: [{name: a, overflow: refuse}]}"
	succeed(t, file, "apply", "-f", "-")
	wantNoDifference(t, file)
}

func TestApplyExemptsATopicBeforeItLowersTheDefault(t *testing.T) {
	t.Parallel()
	startExportNode(t, nil)
	succeed(t, "", "topic", "create", "ledger")
	succeed(t, "a\n", "produce", "ledger")
	const file = "{cluster: [{configs: {log.retention.ms: 1}}], topics: [{name: ledger, configs: {retention.ms: -1}}]}"
	before, _, _ := strings.Cut(succeed(t, file, "apply", "-f", "-"), "cluster configs")
	want(t, before, "topic ledger")
}

func TestImportSaysWhatAPolicyRemoves(t *testing.T) {
	t.Parallel()
	n := startExportNode(t, nil)
	n.wantTaken(n.declareOverAMQP("a", nil))
	succeed(t, "1\n2\n3\n4\n5\n", "produce", "a")
	want(t, succeed(t, "queues: [{name: a, absent: true}]", "apply", "-f", "-", "--dry-run"), "with 5 unfinished jobs")
	if n.http(http.MethodPut, "/api/policies/%2F/p", fields{"pattern": "a", "definition": fields{"max-length": 1}, "dry_run": true}) {
		t.Fatal("a dry run in the body was carried out")
	}
	const file = `{"policies": [{"vhost": "/", "name": "p", "pattern": "a", "apply-to": "queues", "definition": {"max-length": 2}}]}`
	api := fmt.Sprint("http://", n.Web.Addr())
	want(t, succeed(t, file, "amqp", "import", "-", "--api", api, "--dry-run"), "it removes", "3 jobs")
	var answer fields
	_, err := httpwire.Call(t.Context(), n.web, http.MethodPost, api+"/api/definitions", []byte(file), &answer, "Content-Type", "application/json")
	n.must(err)
	want(t, fmt.Sprint(answer), "it removes", "3 jobs")
}

func TestTopicAlterAsksBeforeItEndsAStream(t *testing.T) {
	t.Parallel()
	startExportNode(t, nil)
	succeed(t, "amqp_queues: [{name: log, arguments: {x-queue-type: stream}}]", "apply", "-f", "-")
	fail(t, exitFailed, "it is a stream", "", "topic", "alter", "log", "-p", "2")
	grown := fanfold(t, "", "topic", "alter", "log", "-p", "2", "--yes")
	if grown.status != exitOK {
		t.Fatalf("with --yes: %+v", grown)
	}
	want(t, grown.stderr, "warning: it is a stream")
}
