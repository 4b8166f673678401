package node

import (
	"maps"
	"math"
	"strconv"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/protocol/record"
)

// OffsetsTopic has the groups and their offsets.
const OffsetsTopic = "__consumer_offsets"

// ShareStateTopic has the states of share groups.
const ShareStateTopic = "__share_group_state"

// ShareLimitsTopic has what share groups with limits or deduplication have started and seen.
const ShareLimitsTopic = "__share_group_limits"

// FixedConfigs returns the configs that a topic must have, whatever is stored for it and whatever
// the node's defaults are. Only the broker's own topics have such configs. Other values would
// delete the state that they hold, or refuse the coordinators' writes.
func FixedConfigs(t *cluster.Topic) map[string]string {
	if !t.Internal {
		return nil
	}
	unlimited := strconv.FormatInt(math.MaxInt64, 10)
	fixed := map[string]string{
		"cleanup.policy":                  "compact",
		setting.DeleteFinished:            "false",
		setting.TakesDeadLetters:          "false",
		"max.message.bytes":               strconv.Itoa(record.MaxBytes), // coordinators have limits of their own
		"message.timestamp.before.max.ms": unlimited,
		"message.timestamp.after.max.ms":  unlimited,
	}
	if t.Name == ShareStateTopic {
		// Its records are changes to earlier ones. The coordinator deletes those that it no longer needs.
		fixed["cleanup.policy"], fixed["retention.ms"], fixed["retention.bytes"] = "delete", "-1", "-1"
	}
	return fixed
}

// TopicConfigs returns the configs that hold for a topic instead of the node's defaults. The caller
// must not change the map.
func TopicConfigs(t *cluster.Topic) map[string]string {
	if !t.Internal {
		return t.Configs
	}
	all := map[string]string{}
	maps.Copy(all, t.Configs)
	maps.Copy(all, FixedConfigs(t))
	return all
}
