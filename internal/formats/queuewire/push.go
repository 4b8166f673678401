package queuewire

import "time"

// NoPush is the URL that ends pushing.
const NoPush = "none"

// Push has the brokers post the jobs of a queue. A zero field stays as it is.
type Push struct {
	URL           string `json:"url,omitempty"`
	TimeoutMillis int64  `json:"timeout_ms,omitempty"` // for one request
	Secret        string `json:"secret,omitempty"`     // in place of one that the broker makes
	NewSecret     bool   `json:"new_secret,omitempty"`
	TakeOver      bool   `json:"take_over,omitempty"` // the caller becomes its owner
}

// PushStatus says where the jobs of a queue are posted, and how that goes.
type PushStatus struct {
	URL           string    `json:"url"` // without password and query
	TimeoutMillis int64     `json:"timeout_ms"`
	Node          int32     `json:"node"`            // that posts; -1: not known
	Owner         string    `json:"owner,omitempty"` // with whose rights and quota it runs
	LastAnswer    string    `json:"last_answer,omitempty"`
	LastAnswerAt  time.Time `json:"last_answer_at,omitzero"`
	Problem       string    `json:"problem,omitempty"` // why the jobs wait
	Notice        string    `json:"notice,omitempty"`  // why some jobs wait while others are posted
	Idle          bool      `json:"idle,omitempty"`    // that node has had no request open for some seconds
}

// PushQuestion asks the node that posts the jobs of a queue for its PushStatus.
type PushQuestion struct {
	Queue
	Resume bool `json:"resume,omitempty"` // it also ends all waits of the queue
}
