package client

import (
	"strconv"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// addRemoval adds the configs that make the queue remove messages.
func (o *QueueOptions) addRemoval(configs map[string]string) {
	set := func(wanted bool, name, value string) {
		if wanted {
			configs[name] = value
		}
	}
	ttl := o.TTL.Milliseconds()
	if o.TTL > 0 {
		ttl = max(ttl, 1)
	}
	set(o.TTL != 0, queuewire.ConfigTTL, strconv.FormatInt(ttl, 10))
	set(o.TTLHeaders, queuewire.ConfigTTLHeaders, "true")
	set(o.DropExpired, queuewire.ConfigOnExpiry, "drop")
}
