package amqpdiff

import (
	"slices"
	"strings"
)

// known is a difference that Fanfold has on purpose. It has one of the two functions.
type known struct {
	manual string // words with which docs/amqp.md tells of it
	why    string

	skips    func(c *channel, s step) bool // the step is not sent, because the brokers would differ later
	explains func(d *difference) bool      // the sequence ends here, because the brokers' states differ now
}

var knownDifferences = []known{
	{
		manual: "prefetch",
		why:    "RabbitMQ applies a new prefetch to later consumers only, which stalls Celery's tasks with an ETA",
		skips: func(c *channel, s step) bool {
			return s.method == "basic.qos" && c.consuming && s.fields["global"] != true
		},
	},
}

// explanation returns the reason for a known difference, or "".
func explanation(d *difference) string {
	for _, k := range knownDifferences {
		if k.explains != nil && k.explains(d) {
			return k.why
		}
	}
	return ""
}

func says(lines []string, words string) bool {
	return slices.ContainsFunc(lines, func(line string) bool { return strings.Contains(line, words) })
}
