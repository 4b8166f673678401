package client

import (
	"errors"
	"fmt"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// NoPush, as [QueueOptions].PushURL, turns off push delivery for the queue.
const NoPush = queuewire.NoPush

// push validates and returns the push settings. The brokers do the remaining validation.
func (o *QueueOptions) push() (queuewire.Push, error) {
	p := queuewire.Push{URL: o.PushURL, Secret: o.PushSecret, TimeoutMillis: o.PushTimeout.Milliseconds()}
	switch {
	case o.PushTimeout != 0 && (o.PushTimeout < time.Millisecond || o.PushTimeout > time.Hour):
		return p, fmt.Errorf("QueueOptions.PushTimeout is %v; it can be from 1ms to 1h", o.PushTimeout)
	case o.PushURL == "" && (o.PushSecret != "" || o.PushTimeout != 0 || o.PushGrace != 0):
		return p, errors.New("QueueOptions has settings of a push, but no PushURL")
	}
	return p, nil
}
