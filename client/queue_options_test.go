package client

import (
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/setting"
)

func TestQueueOptionsMatchTheSettingsTable(t *testing.T) {
	types := map[setting.Kind][]string{
		setting.Text:     {"string", "bool"},
		setting.Switch:   {"bool"},
		setting.Duration: {"time.Duration"},
		setting.Number:   {"int"},
		setting.Length:   {"int64"},
	}
	// These options are not the value of one config.
	known := []string{
		"Group", "Partitions", "Replicas", "Configs", "NoDeadLetters", "DeadLetterQueue", "Start",
		"PushURL", "PushSecret", "PushTimeout", "RetryFor",
	}
	options := reflect.TypeFor[QueueOptions]()
	for _, s := range setting.All {
		if s.Field == "" && s.Option == "" {
			continue
		}
		known = append(known, s.Option)
		field, found := options.FieldByName(s.Option)
		switch {
		case !found:
			t.Errorf("%s has the option %q, which is not a field of QueueOptions", s.Config, s.Option)
		case !slices.Contains(types[s.Kind], field.Type.String()):
			t.Errorf("QueueOptions.%s has the type %s; want one of %v", s.Option, field.Type, types[s.Kind])
		case s.Kind == setting.Text && field.Type.Kind() == reflect.Bool && s.True == "":
			t.Errorf("QueueOptions.%s is a bool, so the row of %s needs True", s.Option, s.Config)
		}
	}
	for field := range options.Fields() {
		if !slices.Contains(known, field.Name) {
			t.Errorf("QueueOptions.%s has no row in setting.All, so it would be ignored", field.Name)
		}
	}
}

func TestQueueOptionsBecomeConfigs(t *testing.T) {
	for name, c := range map[string]struct {
		options QueueOptions
		want    map[string]string
	}{
		"none": {},
		"switches": {
			QueueOptions{OrderByKey: true, Priorities: true, Fair: true, TTLHeaders: true, DropExpired: true, DropOldest: true},
			map[string]string{
				setting.Order: "key", setting.Priorities: "true", setting.Fair: "true", setting.TTLHeaders: "true",
				setting.OnExpiry: "drop", setting.Overflow: "drop-oldest",
			},
		},
		"values": {
			QueueOptions{Visibility: time.Minute, MaxDeliveries: 7, MaxBytes: 1 << 40, KeyRate: "5/1s", KeyConcurrency: 2},
			map[string]string{
				setting.Visibility: "60000", setting.Deliveries: "7", setting.MaxBytes: "1099511627776",
				setting.KeyRate: "5/1s", setting.KeyConcurrency: "2",
			},
		},
		"turned off": {
			QueueOptions{MaxDeliveries: -1, MaxMessages: -1, Concurrency: -5, TTL: -1, KeepResults: -time.Hour},
			map[string]string{setting.Deliveries: "-1", setting.MaxJobs: "-1", setting.Concurrency: "0", setting.TTL: "0", setting.KeepResults: "0"},
		},
		"lenient": {
			QueueOptions{TTL: 1, DedupWindow: 1, Fair: true, Configs: map[string]string{setting.Fair: "false"}},
			map[string]string{setting.TTL: "1", setting.DedupWindow: "1", setting.Fair: "false"},
		},
	} {
		spec, _, err := c.options.spec("q")
		if err != nil || !maps.Equal(spec.Configs, c.want) {
			t.Errorf("%s: got %v, %v; want %v", name, spec.Configs, err, c.want)
		}
	}
}

func TestBrokerErrorsNameTheQueueOption(t *testing.T) {
	options := QueueOptions{Rate: "often", TTL: time.Hour, TTLHeaders: true, Configs: map[string]string{setting.TTLHeaders: "maybe"}}
	_, fields, err := options.spec("q")
	if err != nil {
		t.Fatal(err)
	}
	for config, want := range map[string]string{
		setting.Rate:       "QueueOptions.Rate",
		setting.TTL:        "QueueOptions.TTL",
		setting.TTLHeaders: setting.TTLHeaders, // the value is that of Configs
	} {
		refusal := errors.New("Invalid value x for configuration " + config + ": no")
		if got := withFieldName(refusal, fields).Error(); !strings.Contains(got, want+":") {
			t.Errorf("the error is %q; want it to name %s", got, want)
		}
	}
}
