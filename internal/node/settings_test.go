//go:build ci

package node

import (
	"log/slog"
	"testing"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
)

// fixedSettings is a SettingsSource whose fields a test sets.
type fixedSettings struct {
	image  *cluster.Image
	layers configs.BrokerConfig
}

func (s *fixedSettings) Image() *cluster.Image         { return s.image }
func (s *fixedSettings) Configs() configs.BrokerConfig { return s.layers }

func TestSettingsAreParsedOnlyAfterAChange(t *testing.T) {
	var cache SettingsCache
	log := slog.New(slog.DiscardHandler)
	source := &fixedSettings{image: new(cluster.Image)}
	first := cache.Get(source, log)

	source.image = new(cluster.Image)
	if cache.Get(source, log) != first {
		t.Error("the settings were parsed again for an image with the same configs")
	}

	source.image = new(cluster.Image)
	source.layers.DynamicDefault = map[string]string{"log.cleaner.backoff.ms": "1234"}
	if got := cache.Get(source, log).Cleaner.BackoffMillis; got != 1234 {
		t.Errorf("log.cleaner.backoff.ms is %d after a change to 1234", got)
	}
}
