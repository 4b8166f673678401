package console

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/text/units"
)

var queueRoutes = []route{
	{"GET /queues", (*request).queuesPage},
	{"GET /queue", (*request).queuePage},
}

// queueLink is a queue with its name and its addresses.
type queueLink struct {
	admin.Queue
	r      *request
	DeadIn string // see jobs.Selection.In
}

func (r *request) queueLink(q admin.Queue) queueLink { return queueLink{Queue: q, r: r} }

// queue returns the queue that the request names. The group is by default the one with the topic's name.
func (r *request) queue() (queueLink, error) {
	if r.get("topic") == "" {
		return queueLink{}, invalid("the URL does not specify a queue")
	}
	return queueLink{admin.Queue{Topic: r.get("topic"), Group: cmp.Or(r.get("group"), r.get("topic"))}, r, r.get("in")}, nil
}

// OwnGroup returns the group, unless it has the topic's name.
func (q queueLink) OwnGroup() string {
	if q.Group == q.Topic {
		return ""
	}
	return q.Group
}

// Name returns what the queue is called in the protocol that has made it.
func (q queueLink) Name() string {
	if name, ok := q.r.queues.Definitions().NameOf(q.Topic); ok && name.VirtualHost != "" {
		return name.VirtualHost + "/" + name.Name
	} else if ok {
		return name.Name
	}
	return q.Topic
}

// Title returns the name with the group.
func (q queueLink) Title() string {
	if q.Group == q.Topic {
		return q.Name()
	}
	return q.Name() + " (" + q.Group + ")"
}

// URL returns the address of a route for this queue.
func (q queueLink) URL(path string, pairs ...any) string {
	return q.r.url(path, append([]any{"topic", q.Topic, "group", q.OwnGroup(), "in", q.DeadIn}, pairs...)...)
}

// JobsURL returns the address of the jobs in a state. Without a state, or if the user may not read
// jobs, it is that of the queue.
func (q queueLink) JobsURL(state string) string {
	if state == "" || !q.r.may(queue.OpRead, q.Topic, "") {
		return q.URL("/queue")
	}
	return q.URL("/jobs", "state", state)
}

// activeGroups is the advice by group, without the groups of the silent nodes.
type activeGroups struct {
	advice map[string]*advice.Advice
	silent []int32
}

func (r *request) summarizeQueues(ctx context.Context) (_ []jobs.QueueSummary, active activeGroups, err error) {
	if active.advice, active.silent, err = r.queues.ActiveGroups(ctx, r.caller); err != nil {
		return nil, active, err
	}
	began := time.Now()
	states, err := admin.ListQueues(ctx, r.admin)
	if err != nil {
		return nil, active, err
	}
	queues := jobs.Summarize(ctx, r.cluster(), states, active.advice)
	r.findHolders(queues)
	r.console.kept.keep(&keptList{r.caller, began, queues})
	return queues, active, nil
}

func (r *request) queuesTabs(current int) []tab {
	return []tab{{Label: "Queues", URL: r.url("/queues"), Current: current == 0}, {Label: "Fan-out", URL: r.url("/routes"), Current: current == 1}}
}

type queueRow struct {
	jobs.QueueSummary
	Link    queueLink
	Workers int
	In, Out float64
}

// Measured reports whether In and Out are known. A group without advice is idle, unless its coordinator has not
// responded, in which case it has no State either.
func (q queueRow) Measured() bool {
	if q.Scaling != nil {
		return !q.Scaling.Incomplete
	}
	return q.State != "" || q.NoTopic
}

// gravity is 2 for a queue with a grave trouble, 1 with another, and 0 without.
func (q queueRow) gravity() int {
	if len(q.Troubles) > 0 && q.Troubles[0].Grave {
		return 2
	}
	return min(len(q.Troubles), 1)
}

var queueListing = listing[queueRow]{
	Noun: "queue", Default: "status",
	Text: func(q queueRow) string {
		words := []string{q.Topic, q.Link.Title()}
		for _, t := range q.Troubles {
			words = append(words, t.Label())
		}
		return strings.Join(words, " ")
	},
	Sort: map[string]func(a, b queueRow) int{
		"name":     func(a, b queueRow) int { return cmp.Compare(a.Topic, b.Topic) },
		"status":   func(a, b queueRow) int { return cmp.Compare(b.gravity(), a.gravity()) },
		"ready":    func(a, b queueRow) int { return compareKnown(a.Ready, b.Ready) },
		"locked":   func(a, b queueRow) int { return compareKnown(a.Locked, b.Locked) },
		"delayed":  func(a, b queueRow) int { return compareKnown(a.Delayed, b.Delayed) },
		"retrying": func(a, b queueRow) int { return compareKnown(a.Retrying, b.Retrying) },
		"blocked":  func(a, b queueRow) int { return compareKnown(a.Blocked, b.Blocked) },
		"dead":     func(a, b queueRow) int { return compareKnown(a.Dead, b.Dead) },
		"workers":  func(a, b queueRow) int { return cmp.Compare(a.Workers, b.Workers) },
		"in":       func(a, b queueRow) int { return cmp.Compare(a.In, b.In) },
		"out":      func(a, b queueRow) int { return cmp.Compare(a.Out, b.Out) },
		"oldest": func(a, b queueRow) int {
			if a.Oldest == nil || b.Oldest == nil {
				return compareKnown(a.Oldest, b.Oldest)
			}
			return cmp.Compare(*b.Oldest, *a.Oldest)
		},
	},
}

func (r *request) queueRows(queues []jobs.QueueSummary) []queueRow {
	rows := make([]queueRow, len(queues))
	for i, s := range queues {
		rows[i] = queueRow{QueueSummary: s, Link: r.queueLink(admin.Queue{Topic: s.Topic, Group: s.Group})}
		if a := s.Scaling; a != nil {
			rows[i].Workers, rows[i].In, rows[i].Out = a.Consumers, a.Arriving, a.Processed
		}
	}
	return rows
}

func (r *request) queuesPage() error {
	l, err := r.pageByName()
	byName, counted := l != nil, time.Time{}
	if err == nil && !byName {
		var queues []jobs.QueueSummary
		queues, counted, err = r.listedQueues()
		l = listOf(r, r.queueRows(queues), queueListing)
	}
	if err != nil {
		return err
	}
	return r.page(page{Template: "queues", Title: "Queues", Section: "queues", Live: true}, dict("List", l, "Tabs", r.queuesTabs(0), "Counted", counted, "ByName", byName))
}

// manyQueues is from how many queues on the list is sorted by name at first. Any other order needs the counts of all.
const manyQueues = 200

// pageByName returns a page of a long list, and counts only its queues. It is nil if all have to be counted.
func (r *request) pageByName() (*list[queueRow], error) {
	how := queueListing
	how.Default = "name"
	if order := strings.TrimPrefix(r.get("sort"), "-"); order != "" && order != how.Default {
		return nil, nil
	}
	index, err := admin.IndexQueues(r.ctx, r.admin)
	if err != nil || len(index) < manyQueues {
		return nil, err
	}
	active, _, err := r.queues.ActiveGroups(r.ctx, r.caller)
	if err != nil {
		return nil, err
	}
	l := listOf(r, r.queueRows(jobs.Summarize(r.ctx, r.cluster(), index, active)), how)
	shown, row := make([]jobs.QueueSummary, len(l.Rows)), map[*admin.QueueState]int{}
	for i, q := range l.Rows {
		shown[i], row[q.QueueState] = q.QueueSummary, i
	}
	if err := index.Count(r.ctx, r.admin, shown); err != nil {
		return nil, err
	}
	all := jobs.Summarize(r.ctx, r.cluster(), index, active)
	r.findHolders(all)
	for _, s := range all {
		if i, found := row[s.QueueState]; found {
			l.Rows[i].QueueSummary = s
		}
	}
	return l, nil
}

// queueHead is what every page of a queue begins with.
type queueHead struct {
	queueLink
	State  *admin.QueueState
	Counts []stateCount
	Tabs   []tab
	// These hide buttons.
	MayPublish, MayDiscard, MayConfigure bool
}

// stateCount is how many jobs are in a state.
type stateCount struct {
	State, Label, Meaning string
	N                     *int64
}

// Any reports whether there are such jobs.
func (c stateCount) Any() bool { return c.N != nil && *c.N > 0 }

// queueHead looks at the queue of the request. current is the state of the jobs that are shown, or the
// label of another tab.
func (r *request) queueHead(current string) (*queueHead, error) {
	q, err := r.queue()
	if err != nil {
		return nil, err
	}
	s, err := jobs.Describe(r.ctx, r.cluster(), q.Queue, func(dead admin.Queue) bool { return r.may(queue.OpCount, dead.Topic, dead.Group) })
	if err != nil {
		return nil, err
	}
	admin.Present(s, true)
	h := &queueHead{queueLink: q, State: s, Counts: []stateCount{
		{"ready", "Ready", "for the next worker", s.Ready},
		{"locked", "Locked", "by a worker", s.Locked},
		{"delayed", "Delayed or retrying", "until later", s.Delayed},
		{queuewire.Retrying, "Retrying", "after a failure", s.Retrying},
		{"blocked", "Blocked", "by key or transaction", s.Blocked},
		{admin.DeadState, "Dead", "failed permanently", s.Dead},
	}}
	h.MayPublish, h.MayDiscard = r.may(queue.OpPublish, q.Topic, ""), r.may(queue.OpDiscard, q.Topic, q.Group)
	if s.NoTopic {
		h.MayPublish, h.MayDiscard = false, false
	}
	h.MayConfigure = len(s.Configs) > 0 && r.may(queue.OpConfigureGroup, "", q.Group)
	h.Tabs = []tab{{Label: "Summary", URL: q.URL("/queue"), Current: current == "Summary"}}
	for _, c := range h.Counts {
		t := tab{Label: c.Label, URL: q.URL("/jobs", "state", c.State), Current: current == c.State}
		if c.Any() {
			t.Count = units.FormatCount(*c.N)
		}
		h.Tabs = append(h.Tabs, t)
	}
	h.Tabs = append(h.Tabs, tab{Label: "Completed", URL: q.URL("/jobs/completed"), Current: current == "Completed"})
	h.Tabs = append(h.Tabs, tab{Label: "Find a job", URL: q.URL("/jobs/search"), Current: current == "Find a job"})
	h.Tabs = append(h.Tabs, tab{Label: "Settings", URL: q.URL("/queue/settings"), Current: current == "Settings"})
	return h, nil
}

// maxQueueRows is how many workers and partitions a queue's page lists.
const maxQueueRows = 100

func (r *request) queuePage() error {
	h, err := r.queueHead("Summary")
	if err != nil {
		return err
	}
	s := h.State
	view := struct {
		Head       *queueHead
		Charts     charts
		Advice     *advice.Advice
		Trouble    *trouble
		Findings   []trouble
		FailedIn   []queueLink // it only holds their dead letters
		Workers    []admin.WorkerRow
		Partitions []admin.QueuePartition
	}{Head: h, Workers: admin.WorkerRows(s, r.queues.Now())[:min(len(s.Workers), maxQueueRows)], Partitions: s.Partitions}
	if len(s.Partitions) > maxQueueRows {
		view.Partitions = slices.SortedStableFunc(slices.Values(s.Partitions), func(x, y admin.QueuePartition) int { return compareKnown(y.Ready, x.Ready) })[:maxQueueRows]
	}
	figures, err := r.queues.LastHour(r.ctx, r.caller, h.Group)
	if err != nil {
		return err
	}
	view.Charts = queueCharts(figures)
	if view.Advice = r.queues.Advice(r.ctx, r.caller, h.Group); view.Advice != nil { // the rest is of use without it
		if len(view.Advice.Topics) > 1 {
			view.Charts.Missing = strings.TrimSpace("The charts and the advice cover all topics of group " + h.Group + ". " + view.Charts.Missing)
		}
		view.Trouble = groupTrouble(view.Advice)
	}
	if len(s.Members) == 0 && (view.Advice == nil || view.Advice.Consumers == 0) {
		if view.FailedIn = r.failedIn(s); len(view.FailedIn) > 0 {
			view.Advice, view.Trouble = nil, nil
		}
	}
	view.Findings = pageTroubles(s, view.Advice, len(view.FailedIn) > 0)
	return r.page(page{Template: "queue", Title: h.Title(), Section: "queues", Live: true}, view)
}
