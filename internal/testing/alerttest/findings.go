package alerttest

import (
	"context"
	"errors"
	"fmt"

	"github.com/fanfold/fanfold/internal/admin"
)

// Findings returns what `cluster status`, `queue list` and `group list` report, with one line for each finding.
// After an error it returns those that it has got so far.
func Findings(ctx context.Context, c *admin.Client) (lines []string, _ error) {
	status, err := admin.CheckCluster(ctx, c)
	if err != nil {
		return nil, err
	}
	for _, f := range status.Findings {
		lines = append(lines, fmt.Sprintf("%s (%s): %s", f.Severity, f.Source, f.What))
	}
	queues, err := admin.ListQueues(ctx, c)
	if err != nil {
		return lines, err
	}
	for i := range queues {
		for _, f := range queues[i].Findings {
			lines = append(lines, fmt.Sprintf("queue %s (%s): %s", queues[i].Topic, f.Label(), f.What))
		}
	}
	listed, unlisted := admin.ListGroups(ctx, c, nil, []string{"classic", "consumer"})
	var names []string
	for _, g := range listed {
		names = append(names, g.Name)
	}
	groups, undescribed, err := admin.DescribeGroups(ctx, c, names, false)
	if err := errors.Join(err, errors.Join(unlisted...), errors.Join(undescribed...)); err != nil {
		return lines, err
	}
	admin.AddFindings(ctx, c, groups...)
	for _, g := range groups {
		if g.Finding != nil {
			lines = append(lines, fmt.Sprintf("group %s: %s", g.Name, g.Finding.What))
		}
	}
	return lines, nil
}
