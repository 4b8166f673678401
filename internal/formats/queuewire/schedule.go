package queuewire

import "time"

// The headers that a schedule gives its jobs, beside their id.
const (
	HeaderSchedule = "fanfold.schedule"      // its name
	HeaderTick     = "fanfold.schedule.tick" // when the job was due, in RFC 3339
)

// ScheduleAction is what to do with a schedule.
type ScheduleAction string

// The actions.
const (
	CreateSchedule   ScheduleAction = "create"
	ListSchedules    ScheduleAction = "list"
	DescribeSchedule ScheduleAction = "describe"
	PauseSchedule    ScheduleAction = "pause"
	ResumeSchedule   ScheduleAction = "resume"
	RunSchedule      ScheduleAction = "run"
	ResetSchedule    ScheduleAction = "reset"
	TakeOverSchedule ScheduleAction = "take-over"
	DeleteSchedule   ScheduleAction = "delete"
)

// ScheduleCall shows or changes schedules.
type ScheduleCall struct {
	Action ScheduleAction `json:"action"`
	Name   string         `json:"name,omitempty"`

	// These are for CreateSchedule.
	Rules   ScheduleRules   `json:"rules,omitzero"`
	Message ScheduleMessage `json:"message,omitzero"`
	// StartMillis is the time from which a new schedule counts its interval, or 0 for now. Only the node itself sets it.
	StartMillis int64 `json:"-"`

	After string `json:"after,omitempty"` // for ListSchedules: Schedules.Next of the page before
}

// The rules for missed ticks and for overlap. The first of each is the default.
const (
	MissedLatest = "latest"
	MissedNone   = "none"
	MissedAll    = "all"

	OverlapAllow = "allow"
	OverlapSkip  = "skip"
)

// ScheduleRules say when a schedule publishes, and where. They are stored.
type ScheduleRules struct {
	Topic     string `json:"topic"`
	Cron      string `json:"cron,omitempty"`
	Zone      string `json:"zone,omitempty"`
	Every     string `json:"every,omitempty"` // a duration
	Missed    string `json:"missed,omitempty"`
	MaxMissed int    `json:"max_missed,omitempty"` // for MissedAll
	Overlap   string `json:"overlap,omitempty"`
}

// When returns the expression or the interval, for people.
func (r ScheduleRules) When() string {
	if r.Cron == "" {
		return "every " + r.Every
	}
	return r.Cron + " (" + r.Zone + ")"
}

// ScheduleMessage is what each job of a schedule says. It is stored.
type ScheduleMessage struct {
	Key     []byte      `json:"key"`
	Value   []byte      `json:"value"`
	Headers []JobHeader `json:"headers,omitempty"`
}

// Schedule is a schedule with its state.
type Schedule struct {
	Name string `json:"name"`
	ScheduleRules
	Partition   int32       `json:"partition"`
	State       string      `json:"state"`             // active, waiting, paused, held, failing, unknown or deleted
	Problem     string      `json:"problem,omitempty"` // why it is waiting, held, failing or unknown
	Warning     string      `json:"warning,omitempty"` // of what its queues ignore, or of a doubtful expression
	Owner       string      `json:"owner,omitempty"`   // with whose rights and quota it publishes
	Next        []time.Time `json:"next,omitempty"`    // with the offsets of its zone
	MissedTicks int64       `json:"missed_ticks"`      // that got no job
	Overlaps    int64       `json:"overlapping_ticks"` // likewise
	LastTick    time.Time   `json:"last_tick,omitzero"`
	LastJob     *JobName    `json:"last_job,omitempty"`
	Outcome     string      `json:"outcome,omitempty"` // of a change: created, changed, unchanged, paused and so on

	// Only DescribeSchedule has these, as far as the caller may see them.
	LastStates []JobState       `json:"last_job_states,omitempty"`
	Message    *ScheduleMessage `json:"message,omitempty"`
}

// Schedules is the answer to a ScheduleCall: a page of the list, or else exactly one.
type Schedules struct {
	Schedules []Schedule `json:"schedules"`
	Next      string     `json:"next,omitempty"` // empty: this is the last page
}

// NoSchedules says why brokers give no answer to a ScheduleCall.
const NoSchedules = "these brokers have no schedules (Fanfold 0.5 or later is required)"
