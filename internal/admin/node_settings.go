package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/cluster/configs"
)

// MissingSetting names a node that does not run with one of some settings, each written as NAME=VALUE. It is empty if all do.
func MissingSetting(ctx context.Context, c *Client, nodes []*Node, settings []string) (string, error) {
	for _, n := range nodes {
		has, err := c.Admin.DescribeBrokerConfigs(ctx, n.ID)
		resource, missing := has.On(fmt.Sprint(n.ID), nil)
		if err := cmp.Or(err, missing, resource.Err); err != nil {
			return "", c.Explain(ctx, "describe configs", err)
		}
		for _, setting := range settings {
			name, value, _ := strings.Cut(setting, "=")
			d, err := configs.Find(configs.Broker, name)
			if err != nil {
				return "", err
			}
			if !slices.ContainsFunc(resource.Configs, func(k kadm.Config) bool { return k.Key == name && SameValue(d, k.MaybeValue(), value) }) {
				return fmt.Sprintf("node %d has not restarted with the new %s", n.ID, name), nil
			}
		}
	}
	return "", nil
}
