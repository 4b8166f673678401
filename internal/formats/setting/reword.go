package setting

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/fanfold/fanfold/internal/text/units"
)

// The ways in which a broker's message refers to a setting.
var (
	// invalidValue matches configs.ValueError.ToClients. Its form is Kafka's, so it does not change.
	invalidValue = regexp.MustCompile(`(?s)Invalid value (.*?) for configuration ([a-z.]+): (.*)`)
	// configMention matches a config's key, and its value if one follows. It begins at the start of a dotted
	// name, so that it does not match the end of a broker's config such as group.share.delivery.count.limit.
	configMention = regexp.MustCompile(`(?:\bconfig )?([\w-]+(?:\.[\w-]+)+)(?:(=| to )([\w-]+))?`)
	flagMention   = regexp.MustCompile(`--([a-z-]+)(?: of: fanfold queue create)?`)
	durationRange = regexp.MustCompile(`it must be a whole number of milliseconds, from (\d+) to (\d+)`)
)

// Reword adapts a broker's error, note or warning to a caller that knows the settings by other names, such as
// the fields of the HTTP API. It replaces config keys and the flags of `queue create`, and gives values their units.
// name returns the caller's name for a setting, or "" to leave that setting as it is.
//
// Reword works on text because nothing else about an error crosses Kafka's protocol. No decision depends on it:
// what it does not recognise stays as the broker wrote it.
func Reword(text string, name func(Setting) string) string {
	text = replace(text, invalidValue, func(match []string) string {
		s, known := byConfig[match[2]]
		if !known || name(s) == "" {
			return match[0]
		}
		return "invalid value " + s.format(match[1]) + " for " + name(s) + ": " + s.rewordReason(match[3])
	})
	text = replace(text, configMention, func(match []string) string {
		s, known := byConfig[match[1]]
		switch {
		case !known || name(s) == "":
			return match[0]
		case match[3] == "":
			return name(s)
		}
		return name(s) + match[2] + s.format(match[3])
	})
	return replace(text, flagMention, func(match []string) string {
		for _, s := range All {
			if s.Flag == match[1] && name(s) != "" {
				return name(s)
			}
		}
		return match[0]
	})
}

// replace is Regexp.ReplaceAllStringFunc for a function that needs the submatches.
func replace(text string, pattern *regexp.Regexp, with func(match []string) string) string {
	return pattern.ReplaceAllStringFunc(text, func(found string) string {
		return with(pattern.FindStringSubmatch(found))
	})
}

// format is the reverse of Put: it returns a config's value as a flag or a field would give it.
func (s Setting) format(value string) string {
	n, err := strconv.ParseInt(value, 10, 64)
	switch {
	case s.Kind == Switch:
		return strconv.FormatBool(value != s.Off)
	case s.Kind == Length && value == s.Off:
		return "none"
	case err != nil:
		return value
	case s.Kind == Duration && n == 0:
		return "0s"
	case s.Kind == Duration:
		return units.FormatMillis(n)
	case s.Config == MaxBytes:
		size := units.FormatBytesExact(n)
		return strings.TrimSuffix(size, "B") + "B" // without a unit it would be a number of jobs
	}
	return value
}

// rewordReason gives units to the range of a duration. Other reasons have none.
func (s Setting) rewordReason(reason string) string {
	bounds := durationRange.FindStringSubmatch(reason)
	if bounds == nil {
		return reason
	}
	return "it must be from " + s.format(bounds[1]) + " to " + s.format(bounds[2])
}
