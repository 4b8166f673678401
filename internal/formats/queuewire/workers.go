package queuewire

import (
	"cmp"
	"fmt"
)

// The protocols of workers that have connections. The others are named after their listeners.
const (
	Kafka = "Kafka"
	AMQP  = "AMQP"
)

// Worker is a worker of a queue. Times are in milliseconds since 1970, and 0 if they are not known.
type Worker struct {
	ID       string `json:"id"`
	Protocol string `json:"protocol"` // empty: it stands for all who hold jobs and are not known
	User     string `json:"user"`
	Address  string `json:"address"`
	Name     string `json:"name"` // its client id, the name of its connection, its Fanfold-Worker header, or its User-Agent
	Node     int32  `json:"node"` // where it was last seen; −1: not known
	// The libraries and `queue work` report Host. Only the Go library and `queue work` report Program.
	Host    string `json:"host,omitempty"`
	Program string `json:"program,omitempty"`
	// Prefetch is how many jobs it may hold, or asks for at a time. 0 means no limit.
	Prefetch  int   `json:"prefetch"`
	Held      int64 `json:"held"`
	HeldSince int64 `json:"held_since,omitempty"` // of the job that it has had longest
	Since     int64 `json:"since,omitempty"`
	LastSeen  int64 `json:"last_seen,omitempty"` // only for a worker that polls
	Waiting   int   `json:"waiting,omitempty"`   // its open long polls
	// Identified is true for an HTTP worker that sends a worker id. Other pollers may be many programs behind one address.
	Identified bool `json:"identified,omitempty"`

	// The rest is only for AMQP.
	Tag       string `json:"consumer_tag,omitempty"` // empty: it uses basic.get
	Channel   uint16 `json:"channel,omitempty"`
	Single    bool   `json:"single_active,omitempty"` // its queue has a single active consumer
	Standby   bool   `json:"standby,omitempty"`       // another one is the single active consumer
	Cancelled bool   `json:"cancelled,omitempty"`     // it only finishes what it holds
	Timeout   int64  `json:"timeout_ms,omitempty"`    // for its acknowledgements
	Parked    int64  `json:"parked,omitempty"`        // the part of Held for which it has raised its prefetch
	AutoAck   bool   `json:"auto_ack,omitempty"`
	Exclusive bool   `json:"exclusive,omitempty"`
	// Finished is how many jobs it has settled, and BusySeconds for how long it has had at least one.
	Finished    int64   `json:"finished,omitempty"`
	BusySeconds float64 `json:"busy_seconds,omitempty"`
	// FirstJobs of the finished jobs came while it had none, and it held them for FirstSeconds.
	FirstJobs    int64   `json:"first_jobs,omitempty"`
	FirstSeconds float64 `json:"first_seconds,omitempty"`
	// RunningSeconds is the part of BusySeconds since it has last settled a job.
	RunningSeconds float64 `json:"running_seconds,omitempty"`
	Offsets        []int64 `json:"offsets,omitempty"` // of its jobs in one partition, between nodes
}

// Label returns the name by which people know the worker.
func (w Worker) Label() string {
	if w.Program == "" || w.Host == "" {
		return cmp.Or(w.Name, w.Tag, w.ID)
	}
	label := w.Program + " on " + w.Host
	if w.Name != "" && w.Name != "kgo" && w.Name != w.Program { // kgo is the client id of all who set none
		label = w.Name + ": " + label
	}
	return label
}

// String names the worker in a sentence.
func (w Worker) String() string {
	if w.Protocol == "" {
		return "an unknown worker"
	}
	return fmt.Sprintf("%s (%s, %s at %s)", w.Label(), w.Protocol, w.User, w.Address)
}

// MaxWorkers is how many workers a Described lists.
const MaxWorkers = 1000

// Workers are the workers of a queue.
type Workers struct {
	Listed []Worker `json:"workers"` // those that have held a job longest come first
	Total  int      `json:"worker_count"`
	// Unheard are the nodes that have not answered, and may have more.
	Unheard []int32 `json:"unheard_nodes,omitempty"`
	// WaitingForMemory is how many idle workers get no jobs because their node's memory budget is used up.
	WaitingForMemory int `json:"waiting_for_memory,omitempty"`
}
