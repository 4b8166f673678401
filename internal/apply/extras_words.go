package apply

import (
	"cmp"
	"strconv"

	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/text/units"
)

// shown returns the extras as one would write them into the file.
func (q *declaredQueue) shown() (all []Extra) {
	if q.Fixed != "" {
		all = append(all, Extra{What: "policy_arguments", Value: q.Fixed, Default: q.Fixed, Fixed: true})
	}
	for _, c := range q.Attributes {
		all = append(all, Extra{What: c.What, Value: c.Before, Default: c.After})
	}
	for _, c := range q.Configs {
		if c.What != setting.DeadLettersTo || q.extra(setting.DeadLetters).What == "" { // one field covers both configs
			all = append(all, q.asField(c))
		}
	}
	return all
}

// sqsSecondsAttributes has the SQS attributes that stand for a config in milliseconds.
var sqsSecondsAttributes = map[string]string{setting.TTL: "MessageRetentionPeriod", setting.Visibility: "VisibilityTimeout"}

func (q *declaredQueue) asField(c declared.Change) Extra {
	x := Extra{What: c.What, Value: c.Before, Default: c.After}
	_, ofSQS := q.last.Thing.(*declared.SQSQueue)
	switch row := setting.Of(c.What); {
	case c.What == setting.DeadLetters:
		x.What = cmp.Or(map[string]string{setting.ToQueue: "dead_letter_queue", setting.ToTopic: "dead_letter_topic"}[q.DeadLettersTo], c.What)
	case ofSQS && sqsSecondsAttributes[c.What] != "":
		x = Extra{What: sqsSecondsAttributes[c.What], Value: inSeconds(c.Before), Default: inSeconds(c.After)}
	case row.Field != "":
		x = Extra{What: row.Field, Value: fieldValue(c.What, c.Before), Default: fieldValue(c.What, c.After)}
	}
	return x
}

func inSeconds(millis string) string {
	n, _ := strconv.ParseInt(millis, 10, 64) // the broker has checked it
	return strconv.FormatFloat(units.Millis(n).Seconds(), 'f', -1, 64)
}

// fieldValue returns the value of a config as its field takes it.
func fieldValue(config, value string) string {
	n, _ := strconv.ParseInt(value, 10, 64) // the broker has checked those that are numbers
	switch row := setting.Of(config); {
	case (config == setting.MaxJobs || config == setting.MaxBytes) && value == row.Off:
		return "none"
	case config == setting.MaxBytes:
		return units.FormatBytesExact(n)
	case row.Kind == setting.Switch:
		return strconv.FormatBool(row.On(declared.Texts{config: value}))
	case row.Kind == setting.Duration:
		return declared.DurationText(n)
	}
	return value
}
