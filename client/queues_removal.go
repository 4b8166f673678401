package client

import (
	"errors"
	"strconv"

	"github.com/fanfold/fanfold/internal/formats/setting"
)

// ErrQueueFull says that a message was not stored, because a queue of its topic has reached its limit.
var ErrQueueFull = errors.New("a queue of the topic is full: publish again when its workers have caught up, or raise its limit")

// addRemoval adds the configs that make the queue remove messages.
func (o *QueueOptions) addRemoval(configs map[string]string) {
	set := func(wanted bool, name, value string) {
		if wanted {
			configs[name] = value
		}
	}
	ttl := max(o.TTL.Milliseconds(), 0)
	if o.TTL > 0 {
		ttl = max(ttl, 1)
	}
	set(o.TTL != 0, setting.TTL, strconv.FormatInt(ttl, 10))
	set(o.TTLHeaders, setting.TTLHeaders, "true")
	set(o.DropExpired, setting.OnExpiry, "drop")
	set(o.MaxMessages != 0, setting.MaxJobs, strconv.FormatInt(o.MaxMessages, 10))
	set(o.MaxBytes != 0, setting.MaxBytes, strconv.FormatInt(o.MaxBytes, 10))
	set(o.DropOldest, setting.Overflow, "drop-oldest")
}
