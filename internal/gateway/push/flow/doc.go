// Package flow decides which jobs an endpoint gets, and which failures count as attempts. It is a state machine
// without clock, goroutine or socket. It implements the four rules in docs/reference/push.md:
//
//  1. A failed job waits for its own backoff or Retry-After (result.go).
//  2. A failure that may be an outage counts only with evidence against the job, or after the grace period (result.go).
//  3. Failures in a row shrink the number of open requests, until only probes are sent (result.go, probe.go).
//  4. The last slot is kept for a key that has no open request (start.go).
//
// A queue delivers its jobs in order. To reach the jobs behind one that may not start, the caller looks at the next
// jobs without taking them, and skips that job: it is snoozed without a request.
// A Flow is not stored: a new one starts the free failures and the grace period again.
package flow
