package cluster

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/protocol"
)

// Bounds of subscriptions to metrics of clients. Each of them is looked at for each client.
const (
	maxClientMetrics     = 1_000
	maxClientMetricsName = 255
)

// ClientMetrics returns the configs of a subscription to metrics of clients, or nil if there
// is none with that name.
func (i *Image) ClientMetrics(subscription string) map[string]string {
	return i.clientMetrics[subscription]
}

// AllClientMetrics returns the configs of all subscriptions, by name.
func (i *Image) AllClientMetrics() map[string]map[string]string { return i.clientMetrics }

// ClientMetricsSubscriptions returns the names of all subscriptions, in order.
func (i *Image) ClientMetricsSubscriptions() []string {
	return slices.Sorted(maps.Keys(i.clientMetrics))
}

// NewAlterClientMetrics makes the command that changes a subscription to metrics of
// clients. An unknown name or a wrong value is INVALID_CONFIG.
func NewAlterClientMetrics(i *Image, subscription string, replace bool, ops []ConfigOp) (*AlterClientMetrics, error) {
	c := &AlterClientMetrics{Subscription: subscription, Replace: replace, Ops: slices.Clone(ops)}
	if err := i.Validate(c); err != nil {
		return nil, err
	}
	return c, nil
}

func (c *AlterClientMetrics) check(i *Image) error {
	if n := len(c.Subscription); n == 0 || n > maxClientMetricsName {
		return protocol.Errorf(kerr.InvalidRequest, "a subscription's name has 1 to %d bytes, this one %d", maxClientMetricsName, n)
	}
	if i.clientMetrics[c.Subscription] == nil && len(i.clientMetrics) >= maxClientMetrics {
		return protocol.Errorf(kerr.PolicyViolation, "there are %d subscriptions to metrics of clients, which is the limit", len(i.clientMetrics))
	}
	return nil
}

func clientMetricsOps(name string) (*configs.Definition, error) {
	return configs.Find(configs.ClientMetrics, name)
}

func (c *AlterClientMetrics) validate(i *Image) error {
	if err := opsError(c.Ops, clientMetricsOps); err != nil {
		return err
	}
	return invalidConfig(configs.ValidateAll(configs.ClientMetrics, alter(i.clientMetrics[c.Subscription], c.Replace, c.Ops)))
}

func (c *AlterClientMetrics) apply(i *Image) Result {
	altered := alter(i.clientMetrics[c.Subscription], c.Replace, c.Ops)
	i.clientMetrics = maps.Clone(i.clientMetrics)
	if altered == nil {
		delete(i.clientMetrics, c.Subscription)
		return Result{}
	}
	if i.clientMetrics == nil {
		i.clientMetrics = make(map[string]map[string]string)
	}
	i.clientMetrics[c.Subscription] = altered
	return Result{}
}

func (c *AlterClientMetrics) encodeBody(w *writer) {
	w.string(c.Subscription)
	w.bool(c.Replace)
	w.ops(c.Ops)
}

func (c *AlterClientMetrics) decodeBody(r *reader, _ byte) {
	c.Subscription, c.Replace, c.Ops = r.string(), r.bool(), r.ops()
}
