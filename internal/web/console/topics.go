package console

import (
	"cmp"
	"context"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue"
)

var topicRoutes = []route{
	{"GET /topics", (*request).topicsPage},
	{"GET /topic", (*request).topicPage},
	{"GET /topic/configs", (*request).topicConfigsPage},
}

// rowFiguresWithin is how long a list waits for the figures of its rows. A node that is down must not
// hold up the names.
const rowFiguresWithin = 2 * time.Second

func (r *request) topicsPage() error {
	internal := r.get("internal") != ""
	topics, err := admin.ListTopics(r.ctx, r.admin, "*", internal)
	if err != nil {
		return err
	}
	l := listOf(r, topics, listing[admin.ListedTopic]{
		Noun: "topic", Text: func(t admin.ListedTopic) string { return t.Name }, Default: "name",
		Sort: map[string]func(a, b admin.ListedTopic) int{
			"name":       func(a, b admin.ListedTopic) int { return cmp.Compare(a.Name, b.Name) },
			"partitions": func(a, b admin.ListedTopic) int { return cmp.Compare(a.Partitions, b.Partitions) },
			"state": func(a, b admin.ListedTopic) int {
				return cmp.Or(cmp.Compare(b.Offline, a.Offline), cmp.Compare(b.Under, a.Under))
			},
		},
	})
	var names []string
	for _, t := range l.Rows {
		names = append(names, t.Name)
	}
	ctx, cancel := context.WithTimeout(r.ctx, rowFiguresWithin)
	defer cancel()
	contents, _ := admin.MeasureTopics(ctx, r.admin, names...) // without them, the cells say "not known"
	return r.page(page{Template: "topics", Title: "Topics", Section: "topics", Live: true}, dict(
		"List", l, "Contents", contents, "Internal", internal,
		"WithInternal", r.here("internal", 1, "page", ""), "WithoutInternal", r.here("internal", "", "page", ""),
	))
}

// topicHead is what all pages of a topic begin with.
type topicHead struct {
	Name                  string
	Tabs                  []tab
	MayPublish, MayDelete bool
}

func (r *request) topicHead(current string) *topicHead {
	name := r.get("name")
	h := &topicHead{Name: name, MayPublish: r.may(queue.OpPublish, name, ""), MayDelete: r.may(queue.OpDelete, name, "")}
	for _, t := range [][2]string{{"Overview", "/topic"}, {"Records", "/topic/records"}, {"Configs", "/topic/configs"}} {
		h.Tabs = append(h.Tabs, tab{Label: t[0], URL: r.url(t[1], "name", name), Current: t[0] == current})
	}
	return h
}

func (r *request) topicPage() error {
	head := r.topicHead("Overview")
	t, err := admin.DescribeTopic(r.ctx, r.admin, head.Name)
	if t == nil { // this page does without the configs
		return err
	}
	type row = *admin.DescribedPartition
	var rows []row
	for i := range t.Partitions {
		rows = append(rows, &t.Partitions[i])
	}
	l := listOf(r, rows, listing[row]{
		Noun: "partition", Text: func(p row) string { return p.Error }, Default: "partition",
		Sort: map[string]func(a, b row) int{
			"partition": func(a, b row) int { return cmp.Compare(a.Partition, b.Partition) },
			"sync":      func(a, b row) int { return cmp.Compare(len(a.ISR), len(b.ISR)) },
			"size":      func(a, b row) int { return compareKnown(a.Size, b.Size) },
		},
	})
	return r.page(page{Template: "topic", Title: t.Name, Section: "topics", Live: true}, dict(
		"Head", head, "Topic", t, "Contents", t.Contents(), "List", l, "MayGrow", (t.Mirror == nil || t.Mirror.PromotedAt != nil) && r.may(queue.OpConfigure, t.Name, ""),
	))
}

// compareKnown compares figures. One that is not known comes first.
func compareKnown(a, b *int64) int {
	none := int64(-1)
	return cmp.Compare(*cmp.Or(a, &none), *cmp.Or(b, &none))
}

func (r *request) topicConfigsPage() error {
	head := r.topicHead("Configs")
	t, err := admin.DescribeTopic(r.ctx, r.admin, head.Name)
	if err != nil {
		return err
	}
	var rows []topicConfig
	for _, c := range t.Configs {
		rows = append(rows, topicConfig{c})
	}
	rank := map[string]int{"topic": -1, "default": 1} // what a broker has set is between them
	l := listOf(r, rows, listing[topicConfig]{
		Noun: "config", Text: func(c topicConfig) string { return c.Name }, Default: "source",
		Sort: map[string]func(a, b topicConfig) int{
			"name":   func(a, b topicConfig) int { return cmp.Compare(a.Name, b.Name) },
			"source": func(a, b topicConfig) int { return cmp.Compare(rank[a.Source], rank[b.Source]) },
		},
	})
	return r.page(page{Template: "topic-configs", Title: "Configs · " + t.Name, Section: "topics", Live: true}, dict(
		"Head", head, "List", l, "MayChange", r.may(queue.OpConfigure, t.Name, ""),
	))
}
