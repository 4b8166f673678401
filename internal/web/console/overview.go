package console

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/hour"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

var overviewRoutes = []route{
	{"GET /{$}", (*request).overview},
	{"GET /overview/health", (*request).health},
}

// overview shows only what the nodes have in memory, so it is quick in a cluster of any size. The part
// that looks at every queue and partition comes afterwards.
func (r *request) overview() error {
	var view struct {
		MayCluster bool
		Figures    []overviewFigure
		Charts     charts
	}
	if view.MayCluster = r.may(queue.OpDescribeCluster, "", ""); view.MayCluster {
		h, err := r.queues.LastHour(r.ctx, r.caller, "")
		if err != nil {
			return err
		}
		view.Figures, view.Charts = r.overviewFigures(h.Points), clusterCharts(h)
	}
	return r.page(page{Template: "overview", Title: "Overview", Section: "overview", Live: true}, view)
}

type overviewFigure struct{ Label, Value, Hint, URL string }

func (r *request) overviewFigures(points []hour.Point) []overviewFigure {
	now := func(u unit, l chartLine) string {
		if len(points) == 0 {
			return unknown
		}
		return chart{Unit: u, points: points}.Now(l)
	}
	return []overviewFigure{
		{"Published", now(inRate, inLine), "to all topics", r.url("/topics")},
		{"Finished", now(inRate, outLine), "by queues and groups", r.url("/queues", "sort", "-out")},
		{"Jobs ready", now(inCount, readyLine), "in all queues", r.url("/queues", "sort", "-ready")},
		{"Lag", now(inCount, lagLine), "of consumer groups", r.url("/groups")},
		{"Stored", now(inBytes, storedLine), "on all nodes", r.url("/topics")},
	}
}

// problem is a line of the overview.
type problem struct {
	trouble
	Kind, Name string // of the queue or group; empty for the cluster
	URL        string
	Subject    string // tells apart the element ids of findings that have the same remedy
}

// maxProblems is how many lines the overview has.
const maxProblems = 8

// maxWarningsPerSource keeps one cause, such as a stopped mirror of many topics, from filling all lines.
const maxWarningsPerSource = 3

type healthView struct {
	Problems []problem
	More     int
	Risks    []finding.Finding // what the loss of a node or rack would stop
	Errors   []string          // what could not be checked
	Cluster  *admin.Status
	Queues   *int // nil: they cannot be listed
	Empty    bool // there are no topics
}

var errNoMetadata = errors.New("the cluster's metadata has no leader")

func (r *request) health() error {
	var view healthView
	var found []finding.Finding
	counting, stopCounting := context.WithCancelCause(r.ctx)
	defer stopCounting(nil)
	var checking sync.WaitGroup
	checking.Go(func() {
		found = r.gatherFindings(&view)
		if s := view.Cluster; s != nil && s.Metadata != nil && s.Metadata.Leader < 0 {
			stopCounting(errNoMetadata) // the list would wait for a leader, and hold up the explanation
		}
	})
	queues, active, queuesErr := r.summarizeQueues(counting)
	if queuesErr != nil && errors.Is(context.Cause(counting), errNoMetadata) {
		queuesErr = errNoMetadata
	}
	checking.Wait()
	if len(active.silent) > 0 {
		view.Errors = append(view.Errors, "It is not known whether the groups on "+admin.NodesText(active.silent)+" are stuck or falling behind, because no report was received. Check that all nodes are running.")
	}
	if queuesErr != nil {
		view.Errors = append(view.Errors, "The queues cannot be checked. "+errorText(queuesErr))
	} else {
		view.Queues = new(len(queues))
		view.Empty = len(queues) == 0 && view.Cluster != nil && view.Cluster.UserTopics == 0 // the status also has those that ACLs hide
	}
	if queuesErr == nil { // the queues' own lines report these, with counts and links to the jobs
		found = slices.DeleteFunc(slices.Clone(found), func(f finding.Finding) bool { return f.Source == finding.DeadJobs || f.Source == finding.Failing })
	}
	// The lines of queues and groups report these, with links to their pages.
	found = slices.DeleteFunc(slices.Clone(found), func(f finding.Finding) bool { return f.Source == finding.Consumers })
	r.showFindings(&view, found)
	view.Problems = slices.Concat(view.Problems, r.queueProblems(queues, found), r.groupProblems(active.advice))
	slices.SortStableFunc(view.Problems, func(x, y problem) int { return jobs.CompareFindings(x.Finding, y.Finding) })
	view.More += max(0, len(view.Problems)-maxProblems)
	view.Problems = view.Problems[:min(len(view.Problems), maxProblems)]
	return r.part("health", view)
}

// gatherFindings returns the findings that the user may see. It adds the cluster's status and any errors to the view.
func (r *request) gatherFindings(view *healthView) []finding.Finding {
	if r.may(queue.OpDescribeCluster, "", "") {
		status, err := admin.CheckCluster(r.ctx, r.admin)
		if err == nil {
			view.Cluster = status
			return status.Findings
		}
		view.Errors = append(view.Errors, "The nodes cannot be checked. "+errorText(err))
	}
	found, err := admin.ListFindings(r.ctx, r.admin)
	if err != nil {
		view.Errors = append(view.Errors, "The findings cannot be listed. "+errorText(err))
	}
	return found
}

// queueKinds has the badges that the list of queues uses for the same findings, by source.
var queueKinds = map[string]jobs.Kind{finding.Stall: jobs.Stalled, finding.Push: jobs.NotPushed, finding.DeadLetters: jobs.Warning, finding.Stuck: jobs.Stuck}

// showFindings adds a line to the view for each finding.
func (r *request) showFindings(view *healthView, found []finding.Finding) {
	warnings := map[string]int{}
	for _, f := range found {
		if f.Severity == finding.Warning {
			warnings[f.Source]++
		}
		switch {
		case f.Severity == finding.Risk && f.Source == finding.Cluster:
			view.Risks = append(view.Risks, f)
		case f.Severity == finding.Warning && warnings[f.Source] > maxWarningsPerSource:
			view.More++
		default:
			view.Problems = append(view.Problems, r.findingLine(f))
		}
	}
	if s := view.Cluster; s != nil && len(s.Offline)+len(s.UnderReplicated) > 0 {
		last := &view.Problems[len(s.Problems)-1] // problems come first, and end with those of partitions
		last.Name = "Affected topics"
		last.URL = r.url("/topics", "sort", "state")
	}
}

func (r *request) findingLine(f finding.Finding) (line problem) {
	badge, ofQueue := queueKinds[f.Source]
	if !ofQueue {
		badge = jobs.Kind(strings.ReplaceAll(f.Source, "_", " "))
	}
	line.Finding = jobs.Finding{Kind: badge, What: f.What, Grave: f.Severity == finding.Problem || f.Severity == finding.Warning}
	line.Fix = f.Fix
	line.Subject = f.Topic + "/" + f.Group + "/" + f.Name
	if f.Node != nil {
		line.Subject = strconv.Itoa(int(*f.Node))
	}
	if ofQueue && f.Topic != "" {
		q := r.queueLink(admin.Queue{Topic: f.Topic, Group: f.Group})
		line.Name = "Open " + q.Title()
		line.URL = q.JobsURL("")
	}
	return line
}

// queueProblems returns what counting the queues' jobs has shown, such as dead jobs, unless a node has reported it.
func (r *request) queueProblems(queues []jobs.QueueSummary, reported []finding.Finding) (problems []problem) {
	queues = slices.DeleteFunc(slices.Clone(queues), func(s jobs.QueueSummary) bool { return len(s.Troubles) == 0 })
	slices.SortStableFunc(queues, func(x, y jobs.QueueSummary) int { return compareKnown(y.Ready, x.Ready) })
	for _, s := range queues {
		q := r.queueLink(admin.Queue{Topic: s.Topic, Group: s.Group})
		for _, f := range s.Troubles {
			same := func(other finding.Finding) bool {
				return other.Topic == s.Topic && other.Group == s.Group && queueKinds[other.Source] == f.Kind
			}
			if slices.ContainsFunc(reported, same) {
				continue
			}
			t := listedTrouble(s, f)
			problems = append(problems, problem{trouble: t, Kind: "Queue", Name: q.Title(), URL: q.JobsURL(t.State)})
		}
	}
	return problems
}

func (r *request) groupProblems(active map[string]*advice.Advice) (problems []problem) {
	for _, a := range slices.SortedFunc(maps.Values(active), func(x, y *advice.Advice) int {
		return cmp.Or(cmp.Compare(y.Waiting, x.Waiting), cmp.Compare(x.Group, y.Group))
	}) {
		if t := groupTrouble(a); t != nil && a.Type != admin.TypeShare {
			problems = append(problems, problem{trouble: *t, Kind: "Group", Name: a.Group, URL: r.url("/group", "name", a.Group)})
		}
	}
	return problems
}
