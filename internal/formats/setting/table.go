package setting

import (
	"strconv"
	"strings"
)

// Setting is one row of the table.
type Setting struct {
	Config string
	Flag   string // of `queue create`; "": there is only --config
	Field  string // in the JSON of the HTTP API; "": it is only among the configs
	New    string // what a new queue gets; "": the default of the config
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
)

// All is the table.
var All = []Setting{
	{Config: Reset, New: "earliest", Traits: KeepsJobs},
	{Config: Spare, New: "true", Off: "false", Traits: KeepsJobs},
	{Config: Visibility, Kind: Duration, Flag: "visibility", Field: "visibility"},
	{Config: MaxRunningTime, Kind: Duration, Flag: "max-running-time", Field: "max_running_time", Off: "0", Traits: Private | Unattended},
	{Config: Deliveries, Kind: Number, Flag: "max-deliveries", Field: "max_deliveries", Off: "-1"},
	{Config: LimitAt},
	{Config: MaxLocks},
	{Config: Isolation, New: "read_committed"},
	{Config: Renew, Off: "false"},
	{Config: DeadLetters},
	{Config: DeadLettersTo},
	{Config: CopyDeadLetters, Off: "false"},
	{Config: Name, Traits: Private},
	{Config: Paused, Off: "false", Traits: Private},

	{Config: Order, Kind: Switch, Flag: "order-by-key", Field: "order_by_key", Off: "none"},
	{Config: Priorities, Kind: Switch, Flag: "priorities", Field: "priorities", Off: "false", Traits: Unattended},
	{Config: Fair, Kind: Switch, Flag: "fair", Field: "fair", Off: "false", Traits: Unattended},
	{Config: Delays, Kind: Switch, Flag: "delays", New: "true", Off: "false"},
	{Config: InvalidDelays, New: "reject"},
	{Config: Paced, New: "true", Off: "false"},

	{Config: TTL, Kind: Duration, Flag: "ttl", Field: "ttl", Off: "0", Traits: Private | Unattended},
	{Config: TTLHeaders, Kind: Switch, Flag: "ttl-headers", Field: "ttl_headers", Off: "false", Traits: Private | Unattended},
	{Config: TTLFrom, Traits: Private},
	{Config: OnExpiry, Flag: "on-expiry", Field: "on_expiry", Traits: Private},
	{Config: MaxJobs, Kind: Length, Flag: "max-length", Field: "max_length", Off: "-1", Traits: Private | Unattended},
	{Config: MaxBytes, Kind: Length, Flag: "max-length", Field: "max_length", Off: "-1", Traits: Private | Unattended},
	{Config: Overflow, Flag: "overflow", Field: "overflow", Traits: Private},
	{Config: ReplaceWaiting, Kind: Duration, Flag: "replace-waiting", Field: "replace_waiting", Off: "0", Traits: Private | Unattended},
	{Config: DedupWindow, Kind: Duration, Flag: "dedup-window", Field: "dedup_window", Off: "0", Traits: Private | Unattended},
	{Config: DedupScope, Traits: Private},
	{Config: KeepResults, Kind: Duration, Flag: "keep-results", Field: "keep_results", Off: "0", Traits: Private},

	{Config: Rate, Flag: "rate", Field: "rate", Off: "none", Traits: WholeGroup},
	{Config: KeyRate, Flag: "key-rate", Field: "key_rate", Off: "none", Traits: WholeGroup},
	{Config: Concurrency, Kind: Number, Flag: "concurrency", Field: "concurrency", Off: "0", Traits: WholeGroup},
	{Config: KeyConcurrency, Kind: Number, Flag: "key-concurrency", Field: "key_concurrency", Off: "0", Traits: WholeGroup},

	{Config: Backoff, Kind: Duration, Flag: "backoff", Field: "backoff", New: "1000", Off: "0"},
	{Config: MaxBackoff, Kind: Duration, Flag: "max-backoff", Field: "max_backoff"},
	{Config: BackoffPolicy},
	{Config: BackoffJitter, Off: "0"},
	{Config: PushGrace, Kind: Duration, Flag: "push-grace", Field: "push_grace"},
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
