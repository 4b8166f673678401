package queuewire

// RightsChange asks which work would stop after a change of users and ACLs. It changes nothing.
type RightsChange struct {
	DeletedUsers []string `json:"deleted_users,omitempty"` // names
	AllRulesOf   []string `json:"all_rules_of,omitempty"`  // principals that lose all their rules
	Removed      []Rule   `json:"removed,omitempty"`
	Added        []Rule   `json:"added,omitempty"`
}

// Rule is an ACL, with the numbers of Kafka's protocol.
type Rule struct {
	Type       int8   `json:"type"`
	Pattern    int8   `json:"pattern"`
	Name       string `json:"name"`
	Principal  string `json:"principal"`
	Host       string `json:"host"`
	Operation  int8   `json:"operation"`
	Permission int8   `json:"permission"`
}

// MaxStopping is how many items a Stopping lists.
const MaxStopping = 20

// Stopping is the answer to a RightsChange.
type Stopping struct {
	Listed []StoppingWork `json:"listed,omitempty"`
	Total  int            `json:"total"`
	// WithoutOwner counts the work that an earlier release has set, if users lose all rights. It may be theirs, and goes on.
	WithoutOwner int `json:"without_owner,omitempty"`
}

// StoppingWork is a push, a subscription or a schedule that works now, and would stop.
type StoppingWork struct {
	What     string `json:"what"` // such as "schedule nightly"
	Owner    string `json:"owner"`
	TakeOver string `json:"take_over"` // how another user becomes its owner
}
