package queuewire

import "time"

const (
	// RecentAttempts is about how many of a partition's last attempts Recent covers.
	RecentAttempts = 100
	// DyingFor is how long a queue is reported after one of its jobs has died.
	DyingFor = 10 * time.Minute
	// fewRetries is how many retrying jobs are never a reason for a warning.
	fewRetries = 4
)

// Recent summarizes how a queue's last attempts have ended. It covers a number of attempts instead of a period,
// because nothing happens in a queue whose jobs all wait in a long backoff. A new leader starts with the zero value.
type Recent struct {
	Succeeded int64 `json:",omitzero"`
	Failed    int64 `json:",omitzero"`
	// Died is true if a job has died within DyingFor.
	Died bool `json:",omitzero"`
}

// Include adds the summary of another partition.
func (r *Recent) Include(other Recent) {
	r.Succeeded += other.Succeeded
	r.Failed += other.Failed
	r.Died = r.Died || other.Died
}

// MostlyFails reports whether a queue with this many retrying jobs is failing. The share of failed attempts alone would
// blame a quiet queue for a few jobs that keep failing, and the number of retrying jobs alone would blame a busy queue.
func (r Recent) MostlyFails(retrying int64) bool {
	return retrying > max(fewRetries, r.Succeeded) && r.Failed >= r.Succeeded
}
