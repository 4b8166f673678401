package console

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/text/units"
)

var groupRoutes = []route{
	{"GET /groups", (*request).groupsPage},
	{"GET /group", (*request).groupPage},
	{"GET /group/delete", (*request).deleteGroupDialog},
	{"POST /group/delete", (*request).deleteGroup},
	{"GET /group/reset", (*request).resetDialog},
	{"GET /group/reset/preview", (*request).resetPreview},
	{"POST /group/reset", (*request).resetOffsets},
}

// groupTabs returns the tabs of the section. current is the number of one.
func (r *request) groupTabs(current int) []tab {
	tabs := []tab{
		{Label: "Consumer groups", URL: r.url("/groups")},
		{Label: "Share groups", URL: r.url("/groups", "type", admin.TypeShare)},
		{Label: "Transactions", URL: r.url("/transactions")},
	}
	tabs[current].Current = true
	return tabs
}

// groupView is a group, for templates.
type groupView struct{ *admin.Group }

// Topics returns what the group reads.
func (g groupView) Topics() (topics []string) {
	for i := range g.Partitions {
		topics = append(topics, g.Partitions[i].Topic)
	}
	return slices.Compact(topics)
}

// Address returns a member's host without the slash that Kafka puts before it.
func (groupView) Address(host string) string { return strings.TrimPrefix(host, "/") }

// HeldUp returns the first partition in which the group waits for a transaction, or nil.
func (g groupView) HeldUp() *admin.GroupPartition {
	if i := slices.IndexFunc(g.Partitions, func(p admin.GroupPartition) bool { return p.Transaction != "" }); i >= 0 {
		return &g.Partitions[i]
	}
	return nil
}

func (r *request) groupsPage() error {
	share, tabs := r.get("type") == admin.TypeShare, r.groupTabs(0)
	if share {
		tabs = r.groupTabs(1)
	}
	groups, failures := admin.DescribableGroups(r.ctx, r.admin)
	groups = slices.DeleteFunc(groups, func(g admin.ListedGroup) bool { return (g.Type == admin.TypeShare) != share })
	l := listOf(r, groups, listing[admin.ListedGroup]{
		Noun: "group", Text: func(g admin.ListedGroup) string { return g.Name }, Default: "name",
		Sort: map[string]func(a, b admin.ListedGroup) int{
			"name":  func(a, b admin.ListedGroup) int { return cmp.Compare(a.Name, b.Name) },
			"state": func(a, b admin.ListedGroup) int { return cmp.Compare(a.State, b.State) },
		},
	})
	// Lag costs several requests for each group. So the page comes without it, and then refreshes itself.
	described, later := map[string]*groupView{}, ""
	if !r.fromScript() {
		later = r.here()
	} else if len(l.Rows) > 0 {
		var names []string
		for _, g := range l.Rows {
			names = append(names, g.Name)
		}
		ctx, cancel := context.WithTimeout(r.ctx, 2*rowFiguresWithin)
		defer cancel()
		found, _, err := admin.DescribeGroups(ctx, r.admin, names, false) // a group may have gone meanwhile
		if err != nil {
			failures = append(failures, fmt.Errorf("the lag is not known: %w", err))
		}
		admin.AddFindings(ctx, r.admin, found...)
		for _, g := range found {
			described[g.Name] = &groupView{g}
		}
	}
	return r.page(page{Template: "groups", Title: "Groups", Section: "groups", Live: true}, dict(
		"Tabs", tabs, "List", l, "Described", described, "Later", later, "Problems", failures,
	))
}

func (r *request) groupPage() error {
	g, err := admin.DescribeGroup(r.ctx, r.admin, r.get("name"), true)
	if err != nil {
		return err
	}
	admin.AddFindings(r.ctx, r.admin, g)
	clients := map[string]string{}
	for i := range g.Members {
		clients[g.Members[i].ID] = g.Members[i].ClientID
	}
	type row = admin.GroupPartition
	l := listOf(r, g.Partitions, listing[row]{
		Noun: "partition", Text: func(p row) string { return p.Topic + " " + p.Member }, Default: "topic",
		Sort: map[string]func(a, b row) int{
			"topic": func(a, b row) int { return cmp.Compare(a.Topic, b.Topic) },
			"lag":   func(a, b row) int { return compareKnown(a.Lag, b.Lag) },
			"age":   func(a, b row) int { return compareKnown(a.LagMillis, b.LagMillis) },
		},
	})
	return r.page(page{Template: "group", Title: g.Name, Section: "groups", Live: true}, dict(
		"Group", groupView{g}, "List", l, "Clients", clients, "MayChange", r.may(queue.OpDiscard, "", g.Name),
	))
}

func (r *request) deleteGroupDialog() error {
	name := r.get("name")
	found, failures, err := admin.PreviewDeleteGroups(r.ctx, r.admin, []string{name}, false)
	if err := failures.First(err); err != nil {
		return err
	}
	return r.confirm(confirmation{
		Title: fmt.Sprintf("Delete group %q?", name), Button: "Delete group", Action: r.url("/group/delete", "name", name), Danger: true,
		Text: "This deletes the committed offsets of " + units.Plural(int64(*found[0].Offsets), "partition") + ". The records are kept.",
	})
}

func (r *request) deleteGroup() error {
	_, failures, err := admin.DeleteGroups(r.ctx, r.admin, []string{r.get("name")}, false)
	if err := failures.First(err); err != nil {
		return err
	}
	return r.done("Group "+r.get("name")+" was deleted.", r.url("/groups"))
}
