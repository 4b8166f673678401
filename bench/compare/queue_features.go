//go:build linux

package main

import (
	"flag"
	"fmt"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/bench"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// feature is what the workload queue-feature turns on.
type feature struct {
	configs map[string]string // of the group
	header  string            // name=value of each job
	keys    int64
}

func (f *feature) addFlags(flags *flag.FlagSet) {
	flags.Func("queue-config", "`NAME=VALUE` of the group in the workload queue-feature; repeat it for more (default: priorities and fairness)", func(text string) error {
		name, value, ok := strings.Cut(text, "=")
		if !ok {
			return fmt.Errorf("%q is not NAME=VALUE", text)
		}
		if f.configs == nil {
			f.configs = map[string]string{}
		}
		f.configs[name] = value
		return nil
	})
	flags.StringVar(&f.header, "queue-header", "fanfold.priority=?", "`NAME=VALUE` of a header of each job there; ? becomes a digit, and # a number of the job's own")
	flags.Int64Var(&f.keys, "queue-keys", 1000, "how many keys the jobs have there; 0: none")
}

// job returns the key and the header of a job.
func (f *feature) job(number int64) (key []byte, headers []kmsg.Header) {
	mixed := int64(uint64(number) * 0x9e3779b97f4a7c15 >> 33)
	if f.keys > 0 {
		key = strconv.AppendInt([]byte("key-"), mixed%f.keys, 10)
	}
	if name, value, ok := strings.Cut(f.header, "="); ok {
		value = strings.ReplaceAll(value, "?", strconv.FormatInt(mixed>>20%10, 10))
		headers = []kmsg.Header{{Key: name, Value: []byte(strings.ReplaceAll(value, "#", strconv.FormatInt(number, 10)))}}
	}
	return key, headers
}

// queueFeature compares a plain group with one that has a feature on. Both get the same jobs.
func queueFeature(t *turn) (measured, error) {
	f := &t.settings.feature
	configs := [2]map[string]string{nil, f.configs}
	if f.configs == nil {
		configs[1] = map[string]string{setting.Priorities: "true", setting.Fair: "true"}
	}
	var rates [2]float64
	topic := t.topic
	for _, i := range []int{t.round & 1, 1 - t.round&1} {
		t.topic = fmt.Sprintf("%s-%d", topic, i)
		r, _, err := t.workOff(bench.Queue{Workers: 64, Poll: 1, Configs: configs[i], Job: f.job}, queuePartitions, singleRecords)
		if err != nil {
			return measured{}, err
		}
		rates[i] = r.RecordsPerSecond
	}
	return measured{Values: sample{recordsPerSecond: rates[0], featureRatio: rates[1] / rates[0]}}, nil
}
