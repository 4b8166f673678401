package setting

import (
	"slices"
	"strconv"
	"strings"
)

// Setting is one row of the table.
type Setting struct {
	Config string
	Flag   string // of `queue create`; "": there is only --config
	Field  string // in the JSON of the HTTP API; "": it is only among the configs
	Option string // the field of client.QueueOptions; "": it is only among the configs
	Label  string // its name in the console; "": the console shows only the config
	New    string // what a new queue gets; "": the default of the config
	True   string // the value for which a flag, field or option that is true stands; "": true
	Off    string // the value that turns it off; "": there is none
	Kind   Kind   // of the flag and the field
	Traits Trait
}

// Trait is a set of properties of a setting.
type Trait uint8

// The traits.
const (
	// WholeGroup holds for all queues of a share group together.
	WholeGroup Trait = 1 << iota
	// Private never passes from a queue to another one, because it removes jobs or holds them up.
	Private
	// Unattended makes a queue act while no worker asks.
	Unattended
	// KeepsJobs prevents the loss of jobs. A share group that becomes a queue later gets it too.
	KeepsJobs
	// Evicts makes the queue remove waiting jobs, or chooses how it removes them.
	Evicts
	// Limiting is an upper limit, so its value Off means that there is no limit.
	Limiting
)

// All is the table.
var All = []Setting{
	{Config: Reset, New: "earliest", Traits: KeepsJobs},
	{Config: Spare, New: "true", Off: "false", Traits: KeepsJobs},
	{Config: Visibility, Kind: Duration,
		Flag: "visibility", Field: "visibility", Option: "Visibility", Label: "Visibility timeout"},
	{Config: MaxRunningTime, Kind: Duration, Off: "0", Traits: Private | Unattended | Limiting,
		Flag: "max-running-time", Field: "max_running_time", Option: "MaxRunningTime", Label: "Maximum running time"},
	{Config: Deliveries, Kind: Number, Off: "-1", Traits: Limiting,
		Flag: "max-deliveries", Field: "max_deliveries", Option: "MaxDeliveries", Label: "Delivery limit"},
	{Config: LimitAt},
	{Config: MaxLocks},
	{Config: Isolation, New: "read_committed"},
	{Config: Renew, Off: "false"},
	{Config: DeadLetters, Label: "Dead letters"},
	{Config: DeadLettersTo},
	{Config: CopyDeadLetters, Off: "false"},
	{Config: Name, Traits: Private},
	{Config: Paused, Off: "false", Traits: Private},

	{Config: Order, Kind: Switch, True: "key", Off: "none",
		Flag: "order-by-key", Field: "order_by_key", Option: "OrderByKey", Label: "Order"},
	{Config: Priorities, Kind: Switch, Off: "false", Traits: Unattended,
		Flag: "priorities", Field: "priorities", Option: "Priorities", Label: "Priorities"},
	{Config: Fair, Kind: Switch, Off: "false", Traits: Unattended,
		Flag: "fair", Field: "fair", Option: "Fair", Label: "Fairness"},
	{Config: Delays, Kind: Switch, New: "true", Off: "false", Flag: "delays", Label: "Delays"},
	{Config: InvalidDelays, New: "reject"},
	{Config: Paced, New: "true", Off: "false"},

	{Config: TTL, Kind: Duration, Off: "0", Traits: Private | Unattended | Evicts | Limiting,
		Flag: "ttl", Field: "ttl", Option: "TTL", Label: "Time to live"},
	{Config: TTLHeaders, Kind: Switch, Off: "false", Traits: Private | Unattended | Evicts,
		Flag: "ttl-headers", Field: "ttl_headers", Option: "TTLHeaders", Label: "Per-job time to live"},
	{Config: TTLFrom, Traits: Private},
	{Config: OnExpiry, True: "drop", Traits: Private | Evicts,
		Flag: "on-expiry", Field: "on_expiry", Option: "DropExpired", Label: "Expiry action"},
	{Config: MaxJobs, Kind: Length, Off: "-1", Traits: Private | Unattended | Evicts | Limiting,
		Flag: "max-length", Field: "max_length", Option: "MaxMessages", Label: "Maximum length"},
	{Config: MaxBytes, Kind: Length, Off: "-1", Traits: Private | Unattended | Evicts | Limiting,
		Flag: "max-length", Field: "max_length", Option: "MaxBytes", Label: "Maximum size"},
	{Config: Overflow, True: "drop-oldest", Traits: Private | Evicts,
		Flag: "overflow", Field: "overflow", Option: "DropOldest", Label: "Overflow action"},
	{Config: ReplaceWaiting, Kind: Duration, Off: "0", Traits: Private | Unattended | Evicts,
		Flag: "replace-waiting", Field: "replace_waiting", Option: "ReplaceWaiting", Label: "Replacement limit"},
	{Config: DedupWindow, Kind: Duration, Off: "0", Traits: Private | Unattended,
		Flag: "dedup-window", Field: "dedup_window", Option: "DedupWindow", Label: "Deduplication window"},
	{Config: DedupScope, Traits: Private},
	{Config: KeepResults, Kind: Duration, Off: "0", Traits: Private,
		Flag: "keep-results", Field: "keep_results", Option: "KeepResults", Label: "Result retention"},

	{Config: Rate, Off: "none", Traits: WholeGroup | Limiting,
		Flag: "rate", Field: "rate", Option: "Rate", Label: "Rate limit"},
	{Config: KeyRate, Off: "none", Traits: WholeGroup | Limiting,
		Flag: "key-rate", Field: "key_rate", Option: "KeyRate", Label: "Rate limit per key"},
	{Config: Concurrency, Kind: Number, Off: "0", Traits: WholeGroup | Limiting,
		Flag: "concurrency", Field: "concurrency", Option: "Concurrency", Label: "Concurrency limit"},
	{Config: KeyConcurrency, Kind: Number, Off: "0", Traits: WholeGroup | Limiting,
		Flag: "key-concurrency", Field: "key_concurrency", Option: "KeyConcurrency", Label: "Concurrency limit per key"},

	{Config: Backoff, Kind: Duration, New: "1000", Off: "0",
		Flag: "backoff", Field: "backoff", Option: "Backoff", Label: "Backoff"},
	{Config: MaxBackoff, Kind: Duration,
		Flag: "max-backoff", Field: "max_backoff", Option: "MaxBackoff", Label: "Maximum backoff"},
	{Config: BackoffPolicy},
	{Config: BackoffJitter, Off: "0"},
	{Config: PushGrace, Kind: Duration,
		Flag: "push-grace", Field: "push_grace", Option: "PushGrace", Label: "Push grace period"},
}

// Fields returns the rows that have a Field, with one row for each field.
func Fields() []Setting {
	rows := slices.DeleteFunc(slices.Clone(All), func(s Setting) bool { return s.Field == "" })
	return slices.CompactFunc(rows, func(a, b Setting) bool { return a.Field == b.Field })
}

var byConfig = func() map[string]Setting {
	rows := make(map[string]Setting, len(All))
	for _, s := range All {
		rows[s.Config] = s
	}
	return rows
}()

// Of returns the row of a config. The configs that are not in the table concern the members of a group,
// such as their heartbeats.
func Of(config string) Setting {
	if s, found := byConfig[config]; found {
		return s
	}
	return Setting{Config: config, Traits: WholeGroup}
}

// Is reports whether the setting has a trait.
func (s Setting) Is(t Trait) bool { return s.Traits&t != 0 }

// On reports whether some configs set this one to another value than Off.
func (s Setting) On(configs map[string]string) bool {
	value, set := configs[s.Config]
	return set && !strings.EqualFold(strings.TrimSpace(value), s.Off)
}

// OrdersByKey reports whether a queue delivers in order by key, which replacement implies. value returns its configs.
func OrdersByKey(value func(config string) string) bool {
	replaceMillis, _ := strconv.ParseInt(strings.TrimSpace(value(ReplaceWaiting)), 10, 64) // 0 if it is not set
	return replaceMillis > 0 || strings.EqualFold(strings.TrimSpace(value(Order)), "key")
}

// NewMaxLocks is the value of MaxLocks for new queues, and the highest valid one. Workers limit how many jobs they
// hold, and Celery holds every task whose countdown is running, so Kafka's default would stop all other tasks.
// The value is not in the table, because it depends on the brokers' settings and Apache Kafka refuses it.
const NewMaxLocks = "120000"

// ForNew returns the configs of a new queue that have all of these traits.
func ForNew(traits Trait) map[string]string {
	configs := map[string]string{}
	for _, s := range All {
		if s.New != "" && s.Traits&traits == traits {
			configs[s.Config] = s.New
		}
	}
	return configs
}
