package queuewire

// Group is a share group as its coordinator knows it.
type Group struct {
	State   string   `json:"state"`
	Members []Member `json:"members"`
}

// Member is a member of a group.
type Member struct {
	ID         string             `json:"id"`
	InstanceID *string            `json:"instance_id"`
	RackID     *string            `json:"rack_id,omitempty"`
	ClientID   string             `json:"client_id"`
	Host       string             `json:"host"`
	Protocol   string             `json:"protocol"`        // classic, consumer or share
	Epoch      *int32             `json:"epoch,omitempty"` // not of a classic group
	Assigned   []MemberPartitions `json:"assigned"`
	Pending    []MemberPartitions `json:"pending,omitempty"` // partitions that it should have and does not have yet
	Regex      *string            `json:"subscribed_regex,omitempty"`
}

// MemberPartitions are the partitions of one topic that a member has.
type MemberPartitions struct {
	Topic      string  `json:"topic"`
	Partitions []int32 `json:"partitions"`
}

// Amount is a number of records, and the bytes of their keys and values.
type Amount struct {
	Records int64 `json:"records"`
	Bytes   int64 `json:"bytes"`
}

// DeadCounts says whose dead letters the first unfinished records of a topic are.
type DeadCounts struct {
	Queues   []DeadCount `json:"queues"`
	Counted  Amount      `json:"counted"`
	Complete bool        `json:"complete"` // there are no others
}

// DeadCount is how many dead letters are of one queue.
type DeadCount struct {
	Queue
	Count int64 `json:"count"`
}
