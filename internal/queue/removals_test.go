package queue

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/queue/removal"
)

// wantConsidered changes each field of some configs. That must change their rules, unless the field is listed as harmless.
func wantConsidered[C any](t *testing.T, all C, rules func(*C) any, harmless string) {
	t.Helper()
	for _, field := range reflect.VisibleFields(reflect.TypeFor[C]()) {
		changed := all
		switch v := reflect.ValueOf(&changed).Elem().FieldByIndex(field.Index); {
		case v.Kind() == reflect.Bool:
			v.SetBool(!v.Bool())
		case v.CanInt():
			v.SetInt(v.Int() + 1)
		default:
			v.SetZero()
		}
		counts, listed := !reflect.DeepEqual(rules(&all), rules(&changed)), slices.Contains(strings.Fields(harmless), field.Name)
		if counts == listed {
			t.Errorf("%s: counted: %t, listed as harmless: %t. If it can remove what is stored, add it to the rules; otherwise list it here", field.Name, counts, listed)
		}
	}
}

func TestEachSettingOfAQueueIsCountedOrHarmless(t *testing.T) {
	all := configs.ShareGroupConfig{DeadLetterTopic: "dlq.q", TTLMillis: 1, DropOldest: true, DedupMillis: 1, DeliveryCountLimit: 1, LimitAtTake: true}
	wantConsidered(t, all, func(c *configs.ShareGroupConfig) any {
		config := rulesOf(c, false)
		rules := config.RemovalRules()
		if tried := rules.Config(); tried.RemovalRules() != rules {
			t.Errorf("a trial does not get all of %+v", rules)
		}
		return []any{rules, c.SpareRecords, config.MaxRunning}
	}, `SessionMillis HeartbeatMillis AssignmentMillis LockMillis MaxAcquired Earliest RecentMillis ReadCommitted Renew CopyDeadLetters
		Paused OrderByKey Priorities Fair BackoffMillis BackoffPolicy MaxBackoffMillis BackoffJitter DeadLettersTo
		Rate KeyRate Concurrency KeyConcurrency Paced PushGraceMillis`)
}

func TestEachConfigOfATopicIsCountedOrHarmless(t *testing.T) {
	wantConsidered(t, configs.TopicConfig{CleanupDelete: true}, func(c *configs.TopicConfig) any { return removal.LogRulesOf(c) },
		`MinCleanableDirtyRatio FileDeleteDelayMillis SegmentBytes SegmentMillis SegmentJitterMillis SegmentIndexBytes
		IndexIntervalBytes Preallocate FlushMessages FlushMillis MinInsyncReplicas UncleanLeaderElection LeaderThrottledReplicas
		FollowerThrottledReplicas MaxMessageBytes LogAppendTime TimestampBeforeMaxMillis TimestampAfterMaxMillis Compression GzipLevel
		LZ4Level ZstdLevel LocalRetentionMillis LocalRetentionBytes RemoteLogCopyDisable RemoteLogDeleteOnDisable DeadLetters`)
}
