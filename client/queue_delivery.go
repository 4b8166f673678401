package client

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// Start selects where a new queue starts if its topic already has messages.
type Start int

// The start positions. The zero value is like StartOldest, but does not recreate a deleted queue.
const (
	StartOldest Start = iota + 1 // with all messages of the topic
	StartNow                     // with the messages that are published from now on
)

// typedField is a field of QueueOptions that is set, in the form of its config.
type typedField struct{ name, config, value string }

// typedFields returns the fields about deliveries that are set, or an error for a bad one.
func (o *QueueOptions) typedFields() (fields []typedField, _ error) {
	switch {
	case o.Visibility != 0 && (o.Visibility < time.Second || o.Visibility > queuewire.MaxLock):
		return nil, fmt.Errorf("QueueOptions.Visibility is %v; it can be from 1s to %v", o.Visibility, queuewire.MaxLock)
	case o.MaxDeliveries < -1:
		return nil, fmt.Errorf("QueueOptions.MaxDeliveries is %d; it can be 1 or more, or -1 for no limit", o.MaxDeliveries)
	case o.Backoff > 0 && o.Backoff < time.Millisecond:
		return nil, fmt.Errorf("QueueOptions.Backoff is %v; it can be 1ms or more, or negative for none", o.Backoff)
	case o.MaxBackoff != 0 && o.MaxBackoff < max(o.Backoff, time.Millisecond):
		return nil, fmt.Errorf("QueueOptions.MaxBackoff is %v; it must be at least 1ms, and at least QueueOptions.Backoff", o.MaxBackoff)
	case o.MaxRunningTime > 0 && o.MaxRunningTime < time.Millisecond:
		return nil, fmt.Errorf("QueueOptions.MaxRunningTime is %v; it can be 1ms or more, or negative for none", o.MaxRunningTime)
	case o.ReplaceWaiting > 0 && o.ReplaceWaiting < time.Millisecond:
		return nil, fmt.Errorf("QueueOptions.ReplaceWaiting is %v; it can be 1ms or more, or negative to turn it off", o.ReplaceWaiting)
	case o.KeepResults > 0 && o.KeepResults < time.Millisecond:
		return nil, fmt.Errorf("QueueOptions.KeepResults is %v; it can be 1ms or more, or negative to turn it off", o.KeepResults)
	case o.Start < 0 || o.Start > StartNow:
		return nil, errors.New("QueueOptions.Start is neither StartOldest nor StartNow")
	}
	add := func(set bool, name, config, value string) {
		if set {
			fields = append(fields, typedField{name, config, value})
		}
	}
	millis := func(d time.Duration) string { return strconv.FormatInt(max(d, 0).Milliseconds(), 10) }
	add(o.Visibility != 0, "Visibility", setting.Visibility, millis(o.Visibility))
	add(o.MaxDeliveries != 0, "MaxDeliveries", setting.Deliveries, strconv.Itoa(o.MaxDeliveries))
	add(o.Backoff != 0, "Backoff", setting.Backoff, millis(o.Backoff))
	add(o.MaxBackoff != 0, "MaxBackoff", setting.MaxBackoff, millis(o.MaxBackoff))
	add(o.MaxRunningTime != 0, "MaxRunningTime", setting.MaxRunningTime, millis(o.MaxRunningTime))
	add(o.ReplaceWaiting != 0, "ReplaceWaiting", setting.ReplaceWaiting, millis(o.ReplaceWaiting))
	add(o.KeepResults != 0, "KeepResults", setting.KeepResults, millis(o.KeepResults))
	add(o.PushGrace != 0, "PushGrace", setting.PushGrace, millis(o.PushGrace))
	add(o.OrderByKey, "OrderByKey", setting.Order, "key")
	add(o.Start == StartOldest, "Start", setting.Reset, "earliest")
	add(o.Start == StartNow, "Start", setting.Reset, "latest")
	for _, f := range fields {
		if other, named := o.Configs[f.config]; named && !strings.EqualFold(strings.TrimSpace(other), f.value) {
			return nil, fmt.Errorf("QueueOptions.%s sets %s to %s, and QueueOptions.Configs to %q; remove one of them", f.name, f.config, f.value, other)
		}
	}
	return fields, nil
}

// rewordedError is an error with another text.
type rewordedError struct {
	error
	text string
}

func (e rewordedError) Error() string { return e.text }
func (e rewordedError) Unwrap() error { return e.error }

// withFieldName names the fields in place of the configs that a broker's error mentions.
func withFieldName(err error, fields []typedField) error {
	return rewordedError{err, setting.Reword(err.Error(), func(s setting.Setting) string {
		for _, f := range fields {
			if f.config == s.Config {
				return "QueueOptions." + f.name
			}
		}
		return ""
	})}
}
