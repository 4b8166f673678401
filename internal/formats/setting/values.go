package setting

import (
	"cmp"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/text/units"
)

// Kind says how a flag or a JSON field gives a setting.
type Kind uint8

// The kinds.
const (
	Text Kind = iota
	Switch
	Duration
	Number
	Length // a number of jobs, a size with its unit, both with a comma between them, or none
)

// Help returns the sentence that explains the flag and the field. doc is the text of the config.
func (s Setting) Help(doc string) string {
	first, _, _ := strings.Cut(strings.TrimSuffix(doc, "."), ". ")
	if s.Kind == Length {
		first += ": a number (1000), a size (64MiB), both (1000,64MiB), or none"
	} else if s.Kind != Switch && s.Off != "" {
		first += "; " + s.Off + map[Kind]string{Duration: "s"}[s.Kind] + " turns that off"
	}
	return first + "."
}

// MaxTTL is the longest time to live.
const MaxTTL = 3653 * 24 * time.Hour

// Put adds the setting to configs. value is a bool for a Switch, a time.Duration, an int for a Number, or else a
// string. An empty string adds nothing, but removes a rate.
func (s Setting) Put(configs map[string]string, value any) error {
	switch d, isDuration := value.(time.Duration); {
	case value == "" && (s.Config == Rate || s.Config == KeyRate):
		configs[s.Config] = s.Off
	case value == "":
	case s.Kind == Length:
		return putLength(configs, fmt.Sprint(value))
	case s.Config == TTL && (d < 0 || d > MaxTTL || d > 0 && d < time.Millisecond):
		return errors.New("the time to live must be from 1ms to ten years, or 0s for none")
	case isDuration && d > 0 && d < time.Millisecond: // 0 would turn it off
		configs[s.Config] = "1"
	case isDuration:
		configs[s.Config] = strconv.FormatInt(d.Milliseconds(), 10)
	case value == false:
		configs[s.Config] = s.Off
	case value == true:
		configs[s.Config] = cmp.Or(s.True, "true")
	default:
		configs[s.Config] = fmt.Sprint(value)
	}
	return nil
}

// putLength adds both limits of the length.
func putLength(configs map[string]string, length string) error {
	configs[MaxJobs], configs[MaxBytes] = Of(MaxJobs).Off, Of(MaxBytes).Off
	if length == "none" {
		return nil
	}
	for part := range strings.SplitSeq(length, ",") {
		part = strings.TrimSpace(part)
		config := MaxJobs
		n, err := strconv.ParseInt(part, 10, 64)
		if strings.HasSuffix(strings.ToUpper(part), "B") { // 10k would be unclear
			config = MaxBytes
			n, err = units.ParseBytes(part)
		}
		if err != nil || n < 0 || Of(config).On(configs) {
			return fmt.Errorf("%.50q is not a valid queue length; write a number of jobs such as 1000, a size such as 64MiB, both as in 1000,64MiB, or none", length)
		}
		configs[config] = strconv.FormatInt(n, 10)
	}
	return nil
}

// PartOfLimit returns what one partition gets of a queue's maximum length. Together they have the whole limit, but
// each has room for one job unless that is 0.
func PartOfLimit(limit, partition, partitions int64) int64 {
	if partition < limit%partitions {
		return limit/partitions + 1
	}
	return max(limit/partitions, min(limit, 1))
}
