package admin

import (
	"maps"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

func TestQueueSummary(t *testing.T) {
	type values = map[string]string
	for _, test := range []struct {
		changes        values
		pushes         bool
		want, unwanted string
	}{
		{nil, false, "worker does not respond for 30s", "endpoint"},
		{nil, true, "up to 1h without counting attempts", "worker does not respond"},
		{values{setting.Name: "q"}, true, "pushes each job", "AMQP"},
		{values{setting.Name: "q", setting.LimitAt: "take"}, false, "worker does not respond for 30s", "AMQP"},
		{values{setting.TTL: "3000"}, false, "expires after 3s. To retry for longer, raise --ttl", "15s"},
		{values{setting.TTL: "60000"}, false, "about 15s", "--ttl"},
		{values{setting.TTL: "3000", setting.OnExpiry: "drop", setting.Deliveries: "-1"}, false, "3s, and then is dropped", "no limit"},
		{values{setting.Backoff: "100"}, false, "about 2s in total", "--max-backoff"},
		{values{setting.Deliveries: "1000"}, false, "about 41d4h in total", "--backoff"},
	} {
		all := values{
			setting.Visibility: "30000", setting.PushGrace: "3600000", setting.Deliveries: "5", setting.DeadLetters: "dlq.q",
			setting.Backoff: "1000", setting.MaxBackoff: "3600000", setting.BackoffPolicy: "exponential",
		}
		maps.Copy(all, test.changes)
		var configs jobs.ConfigList
		for name, value := range all {
			configs = append(configs, queuewire.Config{Name: name, Value: &value})
		}
		got := strings.Join(append(deliverySentences(configs, test.pushes), retrySentences(configs)...), " ")
		if !strings.Contains(got, test.want) || strings.Contains(got, test.unwanted) {
			t.Errorf("got %q, want %q without %q", got, test.want, test.unwanted)
		}
	}
}
