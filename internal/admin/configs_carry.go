package admin

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster/configs"
)

// CarriedConfigs says how to give a topic of Fanfold the configs that a topic of another cluster has.
type CarriedConfigs struct {
	// Set are the configs to set. Fanfold accepts all of them together.
	Set map[string]string
	// Unset are the configs that have Fanfold's default at the source. To follow the source, delete them.
	Unset []string
	// LeftOut are the configs that do not come along as they are, by name.
	LeftOut []LeftOutConfig
}

// LeftOutConfig is a config of another cluster's topic that Fanfold does not get, or gets with another value.
type LeftOutConfig struct {
	Name   string `json:"name"`
	Value  string `json:"value"`
	Reason string `json:"reason"`
}

func (l LeftOutConfig) String() string {
	return fmt.Sprintf("%s=%s is left out: %s", l.Name, l.Value, l.Reason)
}

// sourceConfig is a config as the other cluster has described it.
type sourceConfig struct {
	value     string
	own       bool // set for the topic itself
	isDefault bool // set nowhere, as far as the broker says
}

// carrying is one call of CarryConfigs.
type carrying struct {
	CarriedConfigs
	has map[string]sourceConfig
}

// noLimit is Kafka's "never" in configs that cannot be -1.
var noLimit = strconv.FormatInt(math.MaxInt64, 10)

// CarryConfigs translates all configs of a topic, as DescribeConfigs of Kafka 2.8 or later or of Fanfold has answered.
//
// It goes by the values in effect, because Kafka reports a broker's log.retention.hours as a default. It never turns off
// Fanfold's syncing. It fails if it cannot tell which records the topic keeps: defaults in their place would delete records.
func CarryConfigs(described []kmsg.DescribeConfigsResponseResourceConfig) (CarriedConfigs, error) {
	c := carrying{CarriedConfigs{Set: map[string]string{}}, map[string]sourceConfig{}}
	for i := range described {
		config := &described[i]
		if config.Value == nil {
			continue
		}
		c.has[config.Name] = sourceConfig{
			value:     *config.Value,
			own:       config.Source == kmsg.ConfigSourceDynamicTopicConfig,
			isDefault: config.Source == kmsg.ConfigSourceDefaultConfig,
		}
	}
	for _, name := range []string{"cleanup.policy", "retention.ms"} {
		if _, ok := c.has[name]; !ok {
			return CarriedConfigs{}, fmt.Errorf("the broker does not report the topic's %s, so it is not known which records it keeps", name)
		}
	}
	c.respellRetention()
	c.splitTimestampDifference()
	c.raiseSegmentBytes()
	for _, name := range slices.Sorted(maps.Keys(c.has)) {
		if err := c.carry(name); err != nil {
			return CarriedConfigs{}, err
		}
	}
	if err := configs.ValidateTopic(c.Set); err != nil {
		return CarriedConfigs{}, err
	}
	slices.SortFunc(c.LeftOut, func(a, b LeftOutConfig) int { return cmp.Compare(a.Name, b.Name) })
	return c.CarriedConfigs, nil
}

// carry decides about one config.
func (c *carrying) carry(name string) error {
	has := c.has[name]
	d := configs.Lookup(configs.Topic, name)
	if d == nil {
		c.unknown(name)
		return nil
	}
	_, invalid := configs.Parse(d, has.value)
	usual := SameValue(d, has.value, d.Default)
	switch why := staysBehind(name); {
	case invalid != nil && c.decidesRecords(name):
		return invalid
	case invalid != nil:
		c.leaveOut(name, cmp.Or(why, strings.TrimPrefix(d.Valid.Text, "only false: ")))
	case name == "flush.messages" && usual && has.own: // the one value that is not weaker than any default
		c.Set[name] = has.value
	case why != "" && (usual || has.value == noLimit):
	case why != "":
		c.leaveOut(name, why)
	case has.own || !usual || c.decidesRecords(name):
		c.Set[name] = has.value
	default:
		c.Unset = append(c.Unset, name)
	}
	return nil
}

// staysBehind returns why a config belongs to the other cluster's brokers, or "" if it can come along.
func staysBehind(name string) string {
	switch {
	case strings.HasPrefix(name, "flush."):
		return "Fanfold by default syncs each record before it acknowledges it"
	case strings.HasSuffix(name, ".throttled.replicas"):
		return "it names brokers of the other cluster"
	case strings.HasPrefix(name, "remote."), strings.HasPrefix(name, "local.retention."):
		return "tiered storage needs a store of this cluster, so all records stay on the disks until you turn it on"
	}
	return ""
}

// decidesRecords reports whether a config says which records the topic takes and keeps. It is set also if it has
// Fanfold's default, because the nodes may have been given another one.
func (c *carrying) decidesRecords(name string) bool {
	switch name {
	case "cleanup.policy", "retention.ms", "retention.bytes", "max.message.bytes":
		return true
	case "delete.retention.ms", "min.compaction.lag.ms":
		return strings.Contains(c.has["cleanup.policy"].value, "compact")
	}
	return false
}

func (c *carrying) unknown(name string) {
	switch ignored := configs.Ignored(name); {
	case ignored == nil:
		c.leaveOut(name, "Fanfold has no such config")
	case !c.has[name].isDefault:
		c.leaveOut(name, ignored.Doc)
	}
}

func (c *carrying) leaveOut(name, reason string) {
	c.LeftOut = append(c.LeftOut, LeftOutConfig{Name: name, Value: c.has[name].value, Reason: reason})
}

// number returns a config's value, and whether it is a number.
func (c *carrying) number(name string) (int64, bool) {
	n, err := strconv.ParseInt(strings.TrimSpace(c.has[name].value), 10, 64)
	return n, err == nil
}

// respellRetention replaces Kafka's other ways to say "keep all": any negative limit, and an empty policy.
func (c *carrying) respellRetention() {
	keepsAll := strings.TrimSpace(c.has["cleanup.policy"].value) == ""
	if keepsAll {
		c.has["cleanup.policy"] = sourceConfig{value: "delete"}
	}
	for _, name := range []string{"retention.ms", "retention.bytes"} {
		if n, _ := c.number(name); n < 0 || keepsAll {
			c.has[name] = sourceConfig{value: "-1"}
		}
	}
}

// splitTimestampDifference replaces the one limit of Kafka before 3.6 with the two that follow it. From 3.6 to 3.9 it
// counts for each of them that sets no limit (KIP-937).
func (c *carrying) splitTimestampDifference() {
	const old = "message.timestamp.difference.max.ms"
	difference, ok := c.has[old]
	if !ok {
		return
	}
	delete(c.has, old)
	for _, name := range []string{"message.timestamp.before.max.ms", "message.timestamp.after.max.ms"} {
		if has, ok := c.has[name]; !ok || has.value == noLimit {
			c.has[name] = difference
		}
	}
}

// raiseSegmentBytes gives the smallest segments to a topic of Kafka 3 with even smaller ones. With the default of 1 GiB
// its retention and compaction would come much later.
func (c *carrying) raiseSegmentBytes() {
	const name, smallest = "segment.bytes", 1 << 20
	if n, ok := c.number(name); ok && n < smallest {
		c.leaveOut(name, "the topic gets the smallest value, 1 MiB")
		c.has[name] = sourceConfig{value: strconv.Itoa(smallest)}
	}
}
