package admin

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster/configs"
)

// defaultsOfKafka3 are the defaults that differ from Fanfold's, or that CarryConfigs always sets.
const defaultsOfKafka3 = `cleanup.policy=delete retention.ms=604800000 retention.bytes=-1 max.message.bytes=1048588
	delete.retention.ms=86400000 min.compaction.lag.ms=0 segment.bytes=1073741824 min.insync.replicas=1
	flush.messages=9223372036854775807 flush.ms=9223372036854775807 message.format.version=3.0-IV1 message.downconversion.enable=true`

// alwaysSet is what a topic with these defaults gets.
const alwaysSet = "cleanup.policy=delete retention.ms=604800000 retention.bytes=-1 max.message.bytes=1048588 "

// pairsOf reads words of the form name=value. The last one of a name counts.
func pairsOf(text string) map[string]string {
	pairs := map[string]string{}
	for word := range strings.FieldsSeq(text) {
		name, value, _ := strings.Cut(word, "=")
		pairs[name] = value
	}
	return pairs
}

func describedAs(defaults, own string) (all []kmsg.DescribeConfigsResponseResourceConfig) {
	for name, value := range pairsOf(defaults + " " + own) {
		config := kmsg.DescribeConfigsResponseResourceConfig{Name: name, Value: &value, Source: kmsg.ConfigSourceDefaultConfig}
		if _, ok := pairsOf(own)[name]; ok {
			config.Source = kmsg.ConfigSourceDynamicTopicConfig
		}
		all = append(all, config)
	}
	return all
}

func TestCarryConfigs(t *testing.T) {
	for name, test := range map[string]struct{ defaults, own, set, leftOut string }{
		"defaults":              {},
		"retention of a broker": {defaults: "retention.ms=7776000000", set: "retention.ms=7776000000"},
		"compacted": {
			own: "cleanup.policy=compact message.format.version=2.8-IV1", leftOut: "message.format.version",
			set: "cleanup.policy=compact delete.retention.ms=86400000 min.compaction.lag.ms=0",
		},
		"own value that is the default": {own: "min.insync.replicas=1", set: "min.insync.replicas=1"},
		"large records":                 {defaults: "max.message.bytes=5000000", set: "max.message.bytes=5000000"},
		"rare syncs":                    {own: "flush.messages=1000 flush.ms=50", leftOut: "flush.messages flush.ms"},
		"no syncs":                      {own: "flush.messages=9223372036854775807"},
		"a sync for each record":        {own: "flush.messages=1", set: "flush.messages=1"},
		"refused values":                {own: "preallocate=true unclean.leader.election.enable=true", leftOut: "preallocate unclean.leader.election.enable"},
		"throttles":                     {own: "leader.replication.throttled.replicas=0:1", leftOut: "leader.replication.throttled.replicas"},
		"tiered":                        {own: "remote.storage.enable=true local.retention.ms=1000", leftOut: "local.retention.ms remote.storage.enable"},
		"a vendor's":                    {defaults: "confluent.tier.enable=true", leftOut: "confluent.tier.enable"},
		"small segments":                {own: "segment.bytes=1000", set: "segment.bytes=1048576", leftOut: "segment.bytes"},
		"empty policy":                  {own: "cleanup.policy= retention.bytes=5", set: "retention.ms=-1"},
		"negative limit":                {own: "retention.bytes=-7"},
		"timestamps of Kafka 2.8": {
			own: "message.timestamp.difference.max.ms=5", set: "message.timestamp.before.max.ms=5 message.timestamp.after.max.ms=5",
		},
		"timestamps of Kafka 3.9": {
			defaults: "message.timestamp.before.max.ms=9223372036854775807",
			own:      "message.timestamp.difference.max.ms=5 message.timestamp.after.max.ms=7",
			set:      "message.timestamp.before.max.ms=5 message.timestamp.after.max.ms=7",
		},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := CarryConfigs(describedAs(defaultsOfKafka3+" "+test.defaults, test.own))
			if err != nil {
				t.Fatal(err)
			}
			if want := pairsOf(alwaysSet + test.set); !maps.Equal(got.Set, want) {
				t.Errorf("sets %v, want %v", got.Set, want)
			}
			var names []string
			for _, l := range got.LeftOut {
				names = append(names, l.Name)
				if l.Reason == "" {
					t.Errorf("%s has no reason", l.Name)
				}
			}
			if !slices.Equal(names, strings.Fields(test.leftOut)) {
				t.Errorf("leaves out %v, want %s", got.LeftOut, test.leftOut)
			}
		})
	}
}

func TestCarryConfigsUnsetsOnlyWhatFollowsTheSource(t *testing.T) {
	got, err := CarryConfigs(describedAs(defaultsOfKafka3, "min.insync.replicas=2"))
	want := []string{"delete.retention.ms", "min.compaction.lag.ms", "segment.bytes"}
	if err != nil || !slices.Equal(got.Unset, want) {
		t.Errorf("unsets %v, %v; want %v", got.Unset, err, want)
	}
}

func TestCarryConfigsNeverGuessesRetention(t *testing.T) {
	for _, defaults := range []string{"", "cleanup.policy=delete", "cleanup.policy=archive retention.ms=1", "cleanup.policy=delete retention.ms=long"} {
		if got, err := CarryConfigs(describedAs(defaults, "")); err == nil {
			t.Errorf("%q gives %v, want an error", defaults, got)
		}
	}
}

func FuzzCarryConfigs(f *testing.F) {
	f.Add("segment.bytes=14 flush.messages=2 cleanup.policy=compact,delete message.timestamp.difference.max.ms=0")
	f.Fuzz(func(t *testing.T, own string) {
		got, err := CarryConfigs(describedAs(defaultsOfKafka3, own))
		if err != nil {
			return
		}
		topic, err := configs.EffectiveTopic(configs.BrokerConfig{}, got.Set)
		if err != nil || topic.FlushMessages != 1 || topic.RemoteStorage {
			t.Errorf("sets %v: %v", got.Set, err)
		}
	})
}
