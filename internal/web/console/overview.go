package console

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/fanfold/fanfold/internal/admin"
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
}

// maxProblems is how many lines the overview has.
const maxProblems = 8

type healthView struct {
	Problems []problem
	More     int
	Errors   []string // what could not be checked
	Cluster  *admin.Status
	Queues   int
	Empty    bool // there are no topics
}

func (r *request) health() error {
	var view healthView
	var clusterErr error
	var checking sync.WaitGroup
	if r.may(queue.OpDescribeCluster, "", "") {
		checking.Go(func() { view.Cluster, clusterErr = admin.CheckCluster(r.ctx, r.admin) })
	}
	queues, active, queuesErr := r.summarizeQueues()
	checking.Wait()
	if clusterErr != nil {
		view.Errors = append(view.Errors, "The nodes cannot be checked. "+errorText(clusterErr))
	}
	if len(active.silent) > 0 {
		view.Errors = append(view.Errors, "It is not known whether the groups on "+admin.NodesText(active.silent)+" are stuck or fall behind. A node does not tell that if it is down.")
	}
	if queuesErr != nil {
		view.Errors = append(view.Errors, "The queues cannot be checked. "+errorText(queuesErr))
	} else if view.Queues = len(queues); view.Queues == 0 {
		view.Empty = view.Cluster != nil && view.Cluster.UserTopics == 0 // the status also has those that ACLs hide
	}
	view.Problems = slices.Concat(r.clusterProblems(view.Cluster), r.queueProblems(queues), r.groupProblems(active.advice))
	slices.SortStableFunc(view.Problems, func(x, y problem) int { return jobs.CompareFindings(x.Finding, y.Finding) })
	view.More = max(0, len(view.Problems)-maxProblems)
	view.Problems = view.Problems[:len(view.Problems)-view.More]
	return r.part("health", view)
}

func clusterProblem(f admin.Finding, grave bool) problem {
	return problem{trouble: trouble{Finding: jobs.Finding{Kind: "cluster", What: f.What, Grave: grave}, Fix: f.Fix}}
}

func (r *request) clusterProblems(s *admin.Status) (problems []problem) {
	if s == nil {
		return nil
	}
	for _, f := range s.Problems {
		problems = append(problems, clusterProblem(f, true))
	}
	if len(s.Offline)+len(s.UnderReplicated) > 0 && len(problems) > 0 {
		last := &problems[len(problems)-1] // those of partitions come last
		last.Name, last.URL = "Topics with such partitions", r.url("/topics", "sort", "state")
	}
	for _, f := range s.Notes {
		problems = append(problems, clusterProblem(f, false))
	}
	return problems
}

func (r *request) queueProblems(queues []jobs.QueueSummary) (problems []problem) {
	queues = slices.DeleteFunc(slices.Clone(queues), func(s jobs.QueueSummary) bool { return len(s.Troubles) == 0 })
	slices.SortStableFunc(queues, func(x, y jobs.QueueSummary) int { return compareKnown(y.Ready, x.Ready) })
	for _, s := range queues {
		q := r.queueLink(admin.Queue{Topic: s.Topic, Group: s.Group})
		for _, f := range s.Troubles {
			t := listedTrouble(s, f)
			problems = append(problems, problem{t, "Queue", q.Title(), q.JobsURL(t.State)})
		}
	}
	return problems
}

func (r *request) groupProblems(active map[string]*advice.Advice) (problems []problem) {
	for _, a := range slices.SortedFunc(maps.Values(active), func(x, y *advice.Advice) int {
		return cmp.Or(cmp.Compare(y.Waiting, x.Waiting), cmp.Compare(x.Group, y.Group))
	}) {
		if t := groupTrouble(a); t != nil && a.Type != admin.TypeShare {
			problems = append(problems, problem{*t, "Group", a.Group, r.url("/group", "name", a.Group)})
		}
	}
	return problems
}
