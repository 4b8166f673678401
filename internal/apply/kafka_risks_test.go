package apply

import (
	"testing"

	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

func TestRisksOnKafka(t *testing.T) {
	for _, c := range []struct {
		config, before, after string
		risky                 bool
	}{
		{setting.Deliveries, "5", "7", false},
		{"remote.storage.enable", "true", "false", true},
		{"retention.bytes", "4096", "2048", true},
		{"retention.ms", "60000", "120000", false},
		{"retention.ms", "-1", "1000", true},
		{"log.retention.ms", "1000", "-1", false},
		{"cleanup.policy", "delete", "compact", true},
		{"segment.ms", "2000", "1000", false},
	} {
		if mayRemove(withFieldName(declared.Change{What: c.config, Before: c.before, After: c.after})) != c.risky {
			t.Errorf("want %+v", c)
		}
	}
}
