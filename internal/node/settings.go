package node

import (
	"log/slog"
	"maps"
	"sync/atomic"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
)

// SettingsSource is what a [SettingsCache] reads. [Node] documents the methods.
type SettingsSource interface {
	Image() *cluster.Image
	Configs() configs.BrokerConfig
}

// SettingsCache keeps a node's typed settings, because parsing all of them is too slow for a request or a periodic
// check. The zero value is ready to use, and safe for concurrent use.
type SettingsCache struct {
	last atomic.Pointer[cachedSettings]
}

// cachedSettings are the node's settings for one image.
type cachedSettings struct {
	image    *cluster.Image
	layers   configs.BrokerConfig
	settings *configs.Settings
}

// Get returns the current settings, which the caller must not change. The pointer stays the same until a config
// changes. An invalid value is logged, and its default is used.
func (c *SettingsCache) Get(source SettingsSource, log *slog.Logger) *configs.Settings {
	image := source.Image()
	last := c.last.Load()
	if last != nil && last.image == image {
		return last.settings
	}
	next := &cachedSettings{image: image, layers: source.Configs()}
	if last != nil && sameLayers(last.layers, next.layers) {
		next.layers = last.layers
		next.settings = last.settings
	} else {
		settings, err := configs.EffectiveBroker(next.layers)
		if err != nil {
			log.Warn("the broker has invalid configs; their defaults are used", "cause", err)
		}
		next.layers.Static = maps.Clone(next.layers.Static) // an embedding program owns that map
		next.settings = &settings
	}
	c.last.Store(next)
	return next.settings
}

func sameLayers(a, b configs.BrokerConfig) bool {
	return maps.Equal(a.Static, b.Static) && maps.Equal(a.DynamicDefault, b.DynamicDefault) && maps.Equal(a.Dynamic, b.Dynamic)
}

// brokerSettings returns the node's current configs, typed.
func (n *Node) brokerSettings() *configs.Settings { return n.effective.Get(n, n.opts.Logger) }
