package amqpdiff

import (
	"fmt"
	"slices"
	"strings"
)

// known is a difference that Fanfold has on purpose. It has one of the two functions.
type known struct {
	manual string // words that describe it in docs/guides/amqp.md or docs/reference/rabbitmq.md
	why    string

	skips    func(c *channel, s step) bool // the step is not sent, because the brokers would differ later
	explains func(d *difference) bool      // the sequence ends here, because the brokers' states differ now
}

var knownDifferences = []known{
	{
		manual: "also applies to the consumers that are running",
		why:    "RabbitMQ applies a new prefetch to later consumers only, which stalls Celery's tasks with an ETA",
		skips: func(c *channel, s step) bool {
			return s.method == "basic.qos" && c.consuming && s.fields["global"] != true
		},
	},
	{
		manual: "Requeued messages go to free consumers before",
		why:    "RabbitMQ drops requeued messages that exceed a length limit, also if a consumer is free",
		explains: func(d *difference) bool {
			return d.has("x-max-length") && count(d.fanfold, "basic.deliver", "redelivered") > count(d.rabbit, "basic.deliver", "redelivered")
		},
	},
	{
		manual: "A time to live of 0 is 250 ms",
		why:    "a message with a time to live of 0 stays for a moment if it is requeued, or a dead letter",
		explains: func(d *difference) bool {
			return count(d.before, "basic.deliver", `expiration="0"`) > 0 ||
				d.has("x-message-ttl:int32(0)") && (count(d.before, "basic.deliver") > 0 || d.has("x-dead-letter-exchange"))
		},
	},
	{
		manual: "drops its oldest message",
		why:    "at its length limit, a queue of RabbitMQ drops the message with the highest priority",
		skips: func(_ *channel, s step) bool {
			arguments, _ := s.fields["arguments"].(fields)
			limited := arguments["x-max-length"] != nil || arguments["x-max-length-bytes"] != nil
			return limited && arguments["x-max-priority"] != nil && !strings.HasPrefix(fmt.Sprint(arguments["x-overflow"]), "reject") && s.fields["exclusive"] != true
		},
	},
	{
		manual: "has also expired dies as `expired`",
		why:    "RabbitMQ looks at the length of a queue before the time to live of a new message",
		explains: func(d *difference) bool {
			return count(d.rabbit, `original-expiration:"0"`, `"maxlen"`) > count(d.fanfold, `original-expiration:"0"`, `"maxlen"`)
		},
	},
	{
		manual: "gets no more deliveries",
		why:    "RabbitMQ may pass the messages of one channel to another one of a connection that it closes",
		explains: func(d *difference) bool {
			return count(d.rabbit, "connection.close ") > 0 && count(d.rabbit, "basic.deliver", "redelivered") > count(d.fanfold, "basic.deliver", "redelivered")
		},
	},
	{
		manual: "never count for a prefetch",
		why:    "RabbitMQ counts messages of basic.get for a new prefetch of the channel, also after they are settled",
		skips: func(c *channel, s step) bool {
			return s.method == "basic.qos" && s.fields["global"] == true && c.got && len(c.held) > 0
		},
	},
	{
		manual: "expires anywhere in its queue",
		why:    "RabbitMQ may hand out an expired message that has passed others by its priority",
		explains: func(d *difference) bool {
			return d.has("x-max-priority") && count(d.rabbit, `expiration="0"`) > count(d.fanfold, `expiration="0"`)
		},
	},
	{
		manual: "that a transaction requeues",
		why:    "RabbitMQ delivers what a transaction publishes before what it requeues",
		explains: func(d *difference) bool {
			delivered := count(d.rabbit, "basic.deliver")
			return d.last().method == "tx.commit" && count(d.rabbit, "redelivered") > 0 && delivered > 1 && delivered == count(d.fanfold, "basic.deliver")
		},
	},
	{
		manual: "loses its header `CC`",
		why:    "RabbitMQ 4 leaves the header CC on a dead letter with a new key, though its manual says otherwise",
		explains: func(d *difference) bool {
			return count(d.rabbit, "{CC:", "x-death") > count(d.fanfold, "{CC:", "x-death")
		},
	},
	{
		manual: "confirms its earlier messages first",
		why:    "RabbitMQ may close a channel before it has confirmed what it has stored",
		explains: func(d *difference) bool {
			return count(d.rabbit, ".close ") > 0 && slices.Equal(d.rabbit, slices.DeleteFunc(slices.Clone(d.fanfold), func(line string) bool {
				return strings.Contains(line, "basic.ack") || strings.Contains(line, "basic.nack")
			}))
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

// has reports whether a step has these words.
func (d *difference) has(words string) bool {
	return slices.ContainsFunc(d.steps, func(s step) bool { return strings.Contains(s.String(), words) })
}

// count returns how many lines have all the words.
func count(lines []string, words ...string) (n int) {
	for _, line := range lines {
		if !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(line, w) }) {
			n++
		}
	}
	return n
}
