package setting

import (
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"
)

// ResultsPrefix starts the name of every results topic.
const ResultsPrefix = "results."

const (
	maxTopicName    = 249
	topicCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"
)

// ResultsTopic returns the name of the topic that stores a queue's results: results.TOPIC, or results.TOPIC.GROUP if
// the two names differ. If that is not a valid topic name, a checksum replaces its end.
func ResultsTopic(topic, group string) string {
	short := ResultsPrefix + topic
	name := short
	if group != topic {
		name += "." + group
	}
	if len(name) <= maxTopicName && strings.Trim(name, topicCharacters) == "" {
		return name
	}
	return fmt.Sprintf("%.240s.%08x", short, crc32.ChecksumIEEE([]byte(ResultsOwner(topic, group))))
}

// ResultsOwner returns the value of ResultsOf that marks a topic as the results topic of a queue.
func ResultsOwner(topic, group string) string { return strings.TrimSpace(topic + "/" + group) }

// KeepResultsMillis returns how long a queue with these configs keeps results, or 0.
func KeepResultsMillis(configs map[string]string) int64 {
	text, set := configs[KeepResults]
	if !set {
		return 0
	}
	millis, _ := strconv.ParseInt(strings.TrimSpace(text), 10, 64) // invalid values are never stored
	return millis
}

// ForeignResultsTopic explains why a queue cannot use the topic that has the name of its results topic.
func ForeignResultsTopic(topic, group string) string {
	return fmt.Sprintf("topic %s already exists and is not the results topic of this queue; do not keep results, or delete that topic if its records are not needed", ResultsTopic(topic, group))
}

// IsResultsTopic reports whether a topic with these configs is, or has been, the results topic of a queue.
func IsResultsTopic(name string, configs map[string]string) bool {
	topic, group, marked := strings.Cut(configs[ResultsOf], "/")
	return marked && name == ResultsTopic(topic, group)
}
