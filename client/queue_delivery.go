package client

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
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

// lenientOptions were released without two checks that the other options have, so programs may rely on that: Configs
// overrides them, and a duration below 1ms is rounded up. Do not add new options.
var lenientOptions = []string{
	"Priorities", "Fair", "TTL", "TTLHeaders", "DropExpired", "MaxMessages", "MaxBytes", "DropOldest",
	"Rate", "KeyRate", "Concurrency", "KeyConcurrency", "DedupWindow",
}

// checkBounds returns an error for the options that have their own bounds. The brokers check the others.
func (o *QueueOptions) checkBounds() error {
	switch {
	case o.Visibility != 0 && (o.Visibility < time.Second || o.Visibility > queuewire.MaxLock):
		return fmt.Errorf("QueueOptions.Visibility is %v; it can be from 1s to %v", o.Visibility, queuewire.MaxLock)
	case o.MaxDeliveries < -1:
		return fmt.Errorf("QueueOptions.MaxDeliveries is %d; it can be 1 or more, or -1 for no limit", o.MaxDeliveries)
	case o.MaxBackoff != 0 && o.MaxBackoff < max(o.Backoff, time.Millisecond):
		return fmt.Errorf("QueueOptions.MaxBackoff is %v; it must be at least 1ms, and at least QueueOptions.Backoff", o.MaxBackoff)
	case o.Start < 0 || o.Start > StartNow:
		return errors.New("QueueOptions.Start is neither StartOldest nor StartNow")
	}
	return nil
}

// typedFields returns the fields that are set and stand for a config, or an error for an invalid one.
func (o *QueueOptions) typedFields() (fields []typedField, _ error) {
	if err := o.checkBounds(); err != nil {
		return nil, err
	}
	for _, s := range setting.All {
		if s.Option == "" {
			continue
		}
		option := reflect.ValueOf(o).Elem().FieldByName(s.Option)
		if option.IsZero() {
			continue
		}
		value, err := configValue(s, option)
		if err != nil {
			return nil, err
		}
		fields = append(fields, typedField{s.Option, s.Config, value})
	}
	switch o.Start {
	case StartOldest:
		fields = append(fields, typedField{"Start", setting.Reset, "earliest"})
	case StartNow:
		fields = append(fields, typedField{"Start", setting.Reset, "latest"})
	}
	return o.withoutOverridden(fields)
}

// withoutOverridden returns the fields to which Configs does not give another value. That is an error, unless the
// option is lenient.
func (o *QueueOptions) withoutOverridden(fields []typedField) (kept []typedField, _ error) {
	for _, f := range fields {
		other, named := o.Configs[f.config]
		switch {
		case !named || strings.EqualFold(strings.TrimSpace(other), f.value):
			kept = append(kept, f)
		case !slices.Contains(lenientOptions, f.name):
			return nil, fmt.Errorf("QueueOptions.%s sets %s to %s, and QueueOptions.Configs to %q; remove one of them", f.name, f.config, f.value, other)
		}
	}
	return kept, nil
}

// configValue converts an option that is set. Zero means that an option is not set, so a negative value stands for
// the 0 that turns a setting off.
func configValue(s setting.Setting, option reflect.Value) (string, error) {
	switch {
	case option.Kind() == reflect.Bool:
		return cmp.Or(s.True, "true"), nil
	case option.Kind() == reflect.String:
		return option.String(), nil
	case option.Int() < 0 && (s.Off == "0" || s.Kind == setting.Duration):
		return "0", nil
	case s.Kind != setting.Duration:
		return strconv.FormatInt(option.Int(), 10), nil
	}
	d := time.Duration(option.Int())
	if d < time.Millisecond && !slices.Contains(lenientOptions, s.Option) {
		return "", fmt.Errorf("QueueOptions.%s is %v; it can be 1ms or more, or negative to turn it off", s.Option, d)
	}
	return strconv.FormatInt(max(d.Milliseconds(), 1), 10), nil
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
