package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster/configs"
)

// BrokerConfigs has the configs of a running broker.
type BrokerConfigs struct {
	Node    int32          `json:"node"`
	Configs []BrokerConfig `json:"configs"`
}

// BrokerConfig is a config of a running broker.
type BrokerConfig struct {
	DescribedConfig
	Restart bool `json:"needs_restart"` // it cannot change while the broker runs

	isDefault bool
	layers    []configLayer // all layers that set it; the first one counts
}

// configLayer is a place where a config can be set.
type configLayer struct {
	source kmsg.ConfigSource
	value  *string
}

// The layers that change at run time.
const (
	ofOneBroker  = kmsg.ConfigSourceDynamicBrokerConfig
	ofAllBrokers = kmsg.ConfigSourceDynamicDefaultBrokerConfig
)

// RunningBrokers returns the ids of the named nodes, or of all that are up if none are
// named.
func RunningBrokers(ctx context.Context, c *Client, named []int32) ([]int32, error) {
	v, err := gatherNodes(ctx, c)
	if err != nil {
		return nil, err
	}
	ids := named
	if len(ids) == 0 {
		for _, n := range v.nodes {
			if n.Up {
				ids = append(ids, n.ID)
			}
		}
	}
	for _, id := range ids {
		switch {
		case v.node(id) == nil:
			return nil, fmt.Errorf("there is no node %d; all nodes: fanfold cluster nodes", id)
		case !v.up(id):
			return nil, fmt.Errorf("node %d is %s, so its configs are not known", id, v.node(id).State())
		}
	}
	return ids, nil
}

// describeBroker asks a broker for its configs, sorted by name. Each broker answers only
// for itself.
func describeBroker(ctx context.Context, c *Client, node int32, only ...string) (*BrokerConfigs, error) {
	doing := fmt.Sprintf("describe the configs of node %d", node)
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.IncludeSynonyms = true
	resource := kmsg.NewDescribeConfigsRequestResource()
	resource.ResourceType, resource.ResourceName = kmsg.ConfigResourceTypeBroker, strconv.Itoa(int(node))
	resource.ConfigNames = only
	req.Resources = append(req.Resources, resource)
	kresp, err := c.ask(ctx, node, req)
	if err != nil {
		return nil, c.Explain(ctx, doing, err)
	}
	b := &BrokerConfigs{Node: node, Configs: []BrokerConfig{}}
	resp := kresp.(*kmsg.DescribeConfigsResponse)
	for i := range resp.Resources {
		if err := answerError(doing, resp.Resources[i].ErrorCode, resp.Resources[i].ErrorMessage); err != nil {
			return nil, err
		}
		for _, r := range resp.Resources[i].Configs {
			config := BrokerConfig{DescribedConfig: DescribedConfig{Name: r.Name, Value: r.Value, Source: sourceName(r.Source)}, Restart: r.ReadOnly}
			config.isDefault = r.Source == kmsg.ConfigSourceDefaultConfig || r.Source == kmsg.ConfigSourceUnknown
			for _, s := range r.ConfigSynonyms {
				if s.Name == r.Name { // others have the same value under another name or in another unit
					config.layers = append(config.layers, configLayer{s.Source, s.Value})
				}
			}
			b.Configs = append(b.Configs, config)
		}
	}
	slices.SortFunc(b.Configs, func(x, y BrokerConfig) int { return cmp.Compare(x.Name, y.Name) })
	return b, nil
}

// DescribeBrokers asks several brokers.
func DescribeBrokers(ctx context.Context, c *Client, nodes []int32) ([]*BrokerConfigs, error) {
	var all []*BrokerConfigs
	for _, node := range nodes {
		b, err := describeBroker(ctx, c, node)
		if err != nil {
			return nil, err
		}
		all = append(all, b)
	}
	return all, nil
}

// config returns the config with that name.
func (b *BrokerConfigs) config(name string) *BrokerConfig {
	at, ok := slices.BinarySearchFunc(b.Configs, name, func(c BrokerConfig, name string) int { return cmp.Compare(c.Name, name) })
	if !ok {
		return nil
	}
	return &b.Configs[at]
}

// Changed returns the configs that differ from their defaults.
func (b *BrokerConfigs) Changed() []BrokerConfig {
	return slices.DeleteFunc(slices.Clone(b.Configs), func(c BrokerConfig) bool { return c.isDefault })
}

// after returns the value that the config has when a layer has another value, or none if
// value is nil.
func (c *BrokerConfig) after(layer kmsg.ConfigSource, value *string) *string {
	for _, l := range c.layers {
		switch {
		case l.source == ofOneBroker && layer == ofAllBrokers:
			return l.value // the broker's own wins
		case value != nil:
			return value
		case l.source != layer:
			return l.value
		}
	}
	return value
}

// BrokerChange is what `config alter` changes on one broker.
type BrokerChange struct {
	Node   int32   `json:"node"`
	Name   string  `json:"name"`
	Before *string `json:"before"`
	After  *string `json:"after"`
}

// AlterBrokers changes configs of the named brokers, or of all brokers together if none are
// named. A nil value removes the setting, so that the next layer counts again. It returns
// the configs of each running broker before and after.
func AlterBrokers(ctx context.Context, c *Client, named []int32, values map[string]*string, validateOnly bool) ([]BrokerChange, error) {
	nodes, err := RunningBrokers(ctx, c, named)
	if err != nil {
		return nil, err
	}
	before, err := DescribeBrokers(ctx, c, nodes)
	if err != nil {
		return nil, err
	}
	for name := range values {
		if len(before) > 0 && before[0].config(name) == nil {
			return nil, fmt.Errorf("brokers have no config %s; did you mean %s? To list all configs: fanfold config describe --all", name, configs.Nearest(configs.Broker, name))
		}
	}
	layer := ofOneBroker
	if len(named) == 0 {
		layer, named = ofAllBrokers, []int32{-1}
	}
	// All changes are checked before the first one is made.
	for _, onlyJudge := range []bool{true, false} {
		for _, node := range named {
			if onlyJudge || !validateOnly {
				if err := alterBroker(ctx, c, node, values, onlyJudge); err != nil {
					return nil, err
				}
			}
		}
	}
	changes := []BrokerChange{}
	for _, b := range before {
		for i := range b.Configs {
			config := &b.Configs[i]
			if value, ok := values[config.Name]; ok {
				changes = append(changes, BrokerChange{b.Node, config.Name, config.Value, config.after(layer, value)})
			}
		}
	}
	if !validateOnly {
		err = awaitChanges(ctx, c, changes)
	}
	return changes, err
}

// learnWithin is how long a broker may take to learn of a change that another one has made
// for all.
const learnWithin = 10 * time.Second

// awaitChanges waits until the brokers have their new values, and notes which values they
// have at the end.
func awaitChanges(ctx context.Context, c *Client, changes []BrokerChange) error {
	enough := time.After(learnWithin)
	for i := 0; i < len(changes); {
		change := &changes[i]
		b, err := describeBroker(ctx, c, change.Node)
		if err != nil {
			return err
		}
		config := b.config(change.Name)
		if config == nil || ShownBrokerValue(change.Name, config.Value) == ShownBrokerValue(change.Name, change.After) {
			i++
			continue
		}
		select {
		case <-time.After(20 * time.Millisecond):
		case <-enough:
			change.After = config.Value
			return nil
		case <-ctx.Done():
			return c.Explain(ctx, "see what has changed", ctx.Err())
		}
	}
	return nil
}

// alterBroker sends changes to their broker. If node is -1, they are for all brokers, and
// it sends them to any.
func alterBroker(ctx context.Context, c *Client, node int32, values map[string]*string, validateOnly bool) error {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.ValidateOnly = validateOnly
	resource := kmsg.NewIncrementalAlterConfigsRequestResource()
	resource.ResourceType = kmsg.ConfigResourceTypeBroker
	for name, value := range values {
		config := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		config.Name, config.Value = name, value
		if value == nil {
			config.Op = kmsg.IncrementalAlterConfigOpDelete
		}
		resource.Configs = append(resource.Configs, config)
	}
	doing, ask := "change configs of all nodes", c.change
	if node >= 0 {
		resource.ResourceName = strconv.Itoa(int(node))
		doing = "change configs of node " + resource.ResourceName
		ask = func(ctx context.Context, req kmsg.Request) (kmsg.Response, error) { return c.ask(ctx, node, req) }
	}
	req.Resources = append(req.Resources, resource)
	kresp, err := ask(ctx, req)
	if err != nil {
		return c.Explain(ctx, doing, err)
	}
	for _, r := range kresp.(*kmsg.IncrementalAlterConfigsResponse).Resources {
		if err := answerError(doing, r.ErrorCode, r.ErrorMessage); err != nil {
			return err
		}
	}
	return nil
}

// SetFor says in a few words where the current value was set.
func (c *BrokerConfig) SetFor() string {
	switch {
	case c.isDefault || len(c.layers) == 0:
		return "default"
	case c.layers[0].source == ofOneBroker:
		return "this node"
	case c.layers[0].source == ofAllBrokers:
		return "all nodes"
	}
	return "start"
}

// ShownBrokerValue returns a value. If the number alone is hard to read, its meaning
// follows.
func ShownBrokerValue(name string, value *string) string {
	if value == nil {
		return "-"
	}
	if def := configs.Lookup(configs.Broker, name); def != nil {
		return configs.ToHuman(def, *value)
	}
	return ReadableValue(name, *value)
}

// SameValue reports whether two texts are the same value of a config.
func SameValue(d *configs.Definition, a, b string) bool {
	return usualSpelling(d, a) == usualSpelling(d, b)
}

// usualSpelling returns one text for all ways to write a value, such as 0.5 and 0.50.
func usualSpelling(d *configs.Definition, text string) string {
	value, err := configs.Parse(d, text)
	if err != nil {
		return text
	}
	if list, ok := value.([]string); ok {
		slices.Sort(list)
	}
	return configs.Format(value)
}

// BrokersByState returns the ids of the nodes that run, and of those that do not.
func BrokersByState(ctx context.Context, c *Client) (up, down []int32, _ error) {
	v, err := gatherNodes(ctx, c)
	if err != nil {
		return nil, nil, err
	}
	for _, n := range v.nodes {
		if n.Up {
			up = append(up, n.ID)
		} else {
			down = append(down, n.ID)
		}
	}
	return up, down, nil
}
