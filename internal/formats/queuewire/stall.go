package queuewire

import "time"

// Stall describes a queue that has had ready jobs and idle workers for half a minute or more, but has
// delivered far fewer jobs than its limits allow. Users get it as JSON.
type Stall struct {
	Topic string    `json:"topic"`
	Since time.Time `json:"since"`
	// Reason describes the symptom, with the latest numbers.
	Reason string `json:"reason"`
	// Cause is empty if the brokers do not know why the queue is stalled.
	Cause  string `json:"cause,omitempty"`
	Remedy string `json:"remedy,omitempty"`
}

// String returns the symptom and its cause.
func (s *Stall) String() string {
	if s.Cause == "" {
		return s.Reason + ", for an unknown reason"
	}
	return s.Reason + ", because " + s.Cause
}

// DyingFor is how long a queue is reported after one of its jobs has died.
const DyingFor = 10 * time.Minute

// Trouble describes a queue that is stuck or failing. Users get it as JSON.
type Trouble struct {
	Topic  string    `json:"topic"`
	Since  time.Time `json:"since"`
	Reason string    `json:"reason"`
	Remedy string    `json:"remedy"`
}

// The cause and the remedy for workers that wait for a node's memory budget.
const (
	MemoryCause  = "workers are waiting for memory"
	MemoryRemedy = "raise gateways.max.bytes, or lower the prefetch or concurrency of the workers that have large jobs"
)

// Waits measures how long a queue's workers on one node have asked for jobs without getting any. It
// covers all protocols except Kafka's, whose fetches are measured by the partitions.
type Waits struct {
	// Seconds is the total time of all waits since the node started, and MemorySeconds is the part
	// that was spent waiting for the node's memory budget.
	Seconds       float64 `json:"seconds,omitzero"`
	MemorySeconds float64 `json:"memory_seconds,omitzero"`
	// Empty is the total number of takes that returned no jobs.
	Empty int64 `json:"empty,omitzero"`
	// ForMemory is how many workers are waiting for memory now.
	ForMemory int `json:"for_memory,omitzero"`
}
