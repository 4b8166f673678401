package check

import (
	"encoding/json"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
)

// TestAlertRules reads the rules as Prometheus does, with its own parser.
func TestAlertRules(t *testing.T) {
	groups, errs := rulefmt.Parse([]byte(read(t, "../prometheus/fanfold.rules.yml")), false, model.UTF8Validation, parser.NewParser(parser.Options{}), slog.New(slog.DiscardHandler))
	for _, err := range errs {
		t.Error(err)
	}
	if groups == nil || len(groups.Groups) != 1 || len(groups.Groups[0].Rules) < 10 {
		t.Fatalf("%+v", groups)
	}
	for _, rule := range groups.Groups[0].Rules {
		expr, err := parser.NewParser(parser.Options{}).ParseExpr(rule.Expr)
		if err != nil {
			t.Fatal(err)
		}
		parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
			if fault := leavesItsCluster(node); fault != "" {
				t.Errorf("%s: %s %s", rule.Alert, node, fault)
			}
			return nil
		})
	}
}

// leavesItsCluster says why a part of an alert would fire for other clusters, or could not be routed.
// The chart finds the selectors by their job, and adds its namespace.
func leavesItsCluster(node parser.Node) string {
	switch n := node.(type) {
	case *parser.VectorSelector:
		if !strings.Contains(n.String(), `job="fanfold"`) {
			return "selects all jobs"
		}
	case *parser.AggregateExpr:
		for _, label := range []string{"job", "cluster", "namespace"} {
			if slices.Contains(n.Grouping, label) == n.Without {
				return "loses the label " + label
			}
		}
	}
	return ""
}

// TestDashboard checks each query of the dashboard for Grafana.
func TestDashboard(t *testing.T) {
	var dashboard struct {
		Panels []struct {
			Title   string
			Targets []struct{ Expr string }
		}
	}
	if err := json.Unmarshal([]byte(read(t, "../grafana/fanfold-consumers.json")), &dashboard); err != nil {
		t.Fatal(err)
	}
	for _, panel := range dashboard.Panels {
		if len(panel.Targets) == 0 {
			t.Errorf("%s shows nothing", panel.Title)
		}
		for _, target := range panel.Targets {
			if _, err := parser.NewParser(parser.Options{}).ParseExpr(strings.ReplaceAll(target.Expr, "$group", ".*")); err != nil {
				t.Errorf("%s: %v", panel.Title, err)
			}
		}
	}
}
