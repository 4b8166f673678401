//go:build processes

package main

import (
	"fmt"
	"testing"
)

// applyAsUser starts a node that has the user ci with these ACLs, and returns the command with which ci applies a file.
func applyAsUser(t *testing.T, acls string) []string {
	t.Helper()
	s := newSecure(t, append([]string{"--amqp=127.0.0.1:0"}, declaringArgs...)...)
	useBrokers(t, s.address)
	secret := password(t, "a-secret")
	succeed(t, fmt.Sprintf("users: [{name: ci, password_file: %q, acls: %s}]", secret, acls), "apply", "-f", "-")
	return []string{"apply", "-f", "-", "--brokers", s.login, "--tls-ca", s.ca.File, "--user", "ci", "--password-file", secret}
}

func TestApplyNamesTheRightToSeeAnEntry(t *testing.T) {
	t.Parallel()
	apply := applyAsUser(t, "[{allow: describe, topic: log}]")
	const file = "{topics: [{name: log}], vhosts: [{name: v}], exchanges: [{name: a}, {name: b}], bindings: [{source: a, exchange: b}]}"
	succeed(t, file, "apply", "-f", "-")
	for hidden, right := range map[string]string{
		"vhosts: [{name: v, absent: true}]":                  "delete topic v.v--",
		"exchanges: [{name: a, absent: true}]":               "delete topic a",
		"bindings: [{source: a, exchange: b, absent: true}]": "read topic a",
		"topics: [{name: log, configs: {retention.ms: 7d}}]": "describe-configs topic log",
	} {
		fail(t, exitFailed, right, hidden, apply...)
	}
}

func TestApplyAsksBeforeItLocksItsUserOut(t *testing.T) {
	t.Parallel()
	apply := applyAsUser(t, "[{allow: alter, cluster: true}]")
	const revoking = "users: [{name: ci, acls: []}]"
	fail(t, exitFailed, "your own permission", revoking, apply...)
	succeed(t, "users: [{name: ci, acls: [{allow: all, cluster: true}]}]", apply...)
	fail(t, exitFailed, "your own permission", revoking, apply...)
	succeed(t, revoking, append(apply, "--yes")...)
}

func TestApplyMovesAnOperatorToTheNewDeadLetterTopic(t *testing.T) {
	t.Parallel()
	startDeclaring(t)
	for _, topic := range []string{"dlq.old", "dlq.new"} {
		file := "users: [{name: ops, acls: [{operator: a}]}]\nqueues: [{name: a, dead_letter_topic: " + topic + "}]"
		want(t, succeed(t, file, "apply", "-f", "-"), "+ acl: allow read topic "+topic)
		succeed(t, file, "apply", "-f", "-", "--check")
	}
}

func TestApplyRemarksOnAnACLThatMatchesNoTopic(t *testing.T) {
	t.Parallel()
	startDeclaring(t)
	const file = `users: [{name: a, acls: [{deny: read, topic: "*.secret"}, {allow: read, topic: "*"}, {allow: write, topic: "a.*"}]}]`
	want(t, succeed(t, file, "apply", "-f", "-"), `the ACL for "*.secret" has no effect`)
}
