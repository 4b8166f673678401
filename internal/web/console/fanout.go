package console

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/admin/inprocess"
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wait"
)

var fanoutRoutes = []route{
	{"GET /fanout", (*request).topicFanout},
	{"GET /routes", (*request).routesPage},
}

// The limits of the pictures.
const (
	maxBranches    = 20
	maxTrees       = 5 // of sources, on the page of a topic or queue
	backlogsWithin = 3 * time.Second
	backlogsAtOnce = 8
)

// tree is the picture of one source: a topic with its groups, an exchange with its bindings, or a topic
// of SNS with its subscriptions.
type tree struct {
	Kind, Name, URL string
	Branches        []branch
	More            int // branches that are left out
}

type branch struct {
	Kind, Name, URL string
	Rule            string
	Current         bool // the page is about it
	Backlog         *int64

	count func(context.Context) (int64, error)
}

// Longest returns the largest backlog, which fills a whole bar.
func (t *tree) Longest() int64 {
	longest := int64(1)
	for _, b := range t.Branches {
		longest = max(longest, *cmp.Or(b.Backlog, &longest))
	}
	return longest
}

// cut keeps the current branches, and then those with the largest backlog as far as that is known.
func (t *tree) cut() {
	if t.More = max(0, len(t.Branches)-maxBranches); t.More == 0 {
		return
	}
	rank := map[bool]int{false: 1}
	slices.SortStableFunc(t.Branches, func(x, y branch) int {
		return cmp.Or(cmp.Compare(rank[x.Current], rank[y.Current]), compareKnown(y.Backlog, x.Backlog))
	})
	t.Branches = t.Branches[:maxBranches]
}

// topicFanout shows who reads a topic, and the exchanges and topics of SNS that lead to it.
func (r *request) topicFanout() error {
	topic := r.get("topic")
	readers, err := admin.Readers(r.ctx, r.admin, topic)
	if err != nil {
		return err
	}
	own := &tree{Kind: "topic", Name: topic, URL: r.url("/topic", "name", topic)}
	for _, g := range readers {
		b := branch{Kind: "consumer group", Name: g.Name, URL: r.url("/group", "name", g.Name), Backlog: g.Backlog, Current: g.Name == r.get("group")}
		if g.Type == admin.TypeShare {
			b.Kind, b.URL = "queue", r.queueLink(admin.Queue{Topic: topic, Group: g.Name}).URL("/queue")
		}
		own.Branches = append(own.Branches, b)
	}
	own.cut()
	sources := slices.DeleteFunc(r.console.cfg.Sources(r.caller), func(s gateway.Source) bool {
		return s.Name != topic && !slices.ContainsFunc(s.Routes, func(to gateway.Route) bool { return to.Queue.Topic == topic })
	})
	shown := sources[:min(len(sources), maxTrees)]
	return r.part("fanout", dict("Trees", append([]*tree{own}, r.treesOf(shown, topic)...), "More", len(sources)-len(shown), "Topic", topic))
}

// routesPage shows all exchanges and topics of SNS.
func (r *request) routesPage() error {
	l := listOf(r, r.console.cfg.Sources(r.caller), listing[gateway.Source]{Noun: "source", Text: func(s gateway.Source) string {
		words := []string{s.Kind, s.VirtualHost, s.Name}
		for _, to := range s.Routes {
			words = append(words, to.Target, to.Queue.Topic)
		}
		return strings.Join(words, " ")
	}})
	return r.page(page{Template: "routes", Title: "Fan-out", Section: "queues", Live: true}, dict("List", l, "Trees", r.treesOf(l.Rows, ""), "Tabs", r.queuesTabs(1)))
}

// treesOf returns the pictures of sources, and counts the backlogs that are shown.
func (r *request) treesOf(sources []gateway.Source, currentTopic string) (trees []*tree) {
	ctx, cancel := context.WithTimeout(r.ctx, backlogsWithin)
	defer cancel()
	var counts []func()
	for _, s := range sources {
		t := &tree{Kind: s.Kind, Name: s.Name}
		if s.VirtualHost != "" {
			t.Kind += " in " + s.VirtualHost
		}
		for _, to := range s.Routes {
			b := branch{Kind: to.Kind, Name: to.Target, Rule: to.Rule, count: to.Backlog}
			if to.Queue.Topic != "" {
				b.URL, b.Current = r.queueLink(to.Queue).URL("/queue"), to.Queue.Topic == currentTopic
			}
			t.Branches = append(t.Branches, b)
		}
		slices.SortStableFunc(t.Branches, func(x, y branch) int { return cmp.Compare(x.Name, y.Name) })
		t.cut()
		for i := range t.Branches {
			if b := &t.Branches[i]; b.count != nil {
				counts = append(counts, func() {
					if n, err := b.count(ctx); err == nil { // otherwise it is shown as not known
						b.Backlog = &n
					} else if inprocess.ErrorOf(err, queueapi.Unavailable).Kind == queueapi.NotFound {
						b.Kind, b.URL = b.Kind+" that does not exist", ""
					}
				})
			}
		}
		trees = append(trees, t)
	}
	wait.Parallel(counts, backlogsAtOnce)
	return trees
}
