//go:build processes

package main

import "testing"

func TestQueueRetryFor(t *testing.T) {
	t.Parallel()
	startDeclaring(t)
	create := []string{"queue", "create", "a", "--retry-for", "8h"}
	want(t, succeed(t, "", append(create, "--dry-run")...), "would create", "22 attempts")
	want(t, succeed(t, "", create...), "created", "22 attempts")
	want(t, succeed(t, "", create...), "exists already")
	fail(t, exitUsage, "cannot be set together", "", append(create, "--max-deliveries", "3")...)
	fail(t, exitUsage, "cannot be set together", "", append(create, "-c", "share.delivery.count.limit=3")...)
	fail(t, exitUsage, "at least 1ms", "", "queue", "create", "a", "--retry-for", "0s")
	fail(t, exitFailed, "no backoff", "", append(create, "--backoff", "0s")...)
	fail(t, exitFailed, "at most 32767 attempts", "", append(create, "--max-backoff", "1s")...)

	// The queue's own backoff counts, until --exact resets it.
	succeed(t, "", "queue", "create", "a", "--backoff", "1h")
	const file = "queues: [{name: a, retry_for: 8h}]"
	want(t, succeed(t, file, "apply", "-f", "-"), "max_deliveries: 22 -> 11")
	succeed(t, file, "apply", "-f", "-", "--check")
	want(t, succeed(t, file, "apply", "-f", "-", "--exact"), "max_deliveries: 11 -> 22")
	succeed(t, file, "apply", "-f", "-", "--exact", "--check")
	want(t, succeed(t, "", "export"), "max_deliveries: 22")
}
