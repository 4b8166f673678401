package mirror

import (
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// resultsTopicOf returns the results topic of a topic's queue, or "" if the queue keeps no results.
func resultsTopicOf(topic string, q mirrorwire.Queue) string {
	if setting.KeepResultsMillis(q.Configs) == 0 {
		return ""
	}
	return setting.ResultsTopic(topic, q.Group)
}

// hasResults reports whether a mirror, which may be nil, is that of a results topic.
func hasResults(m *mirrorwire.Mirror) bool { return m != nil && m.Configs[setting.ResultsOf] != "" }

// unmirroredResults returns a problem for each queue of a topic whose results this mirror does not copy.
func (f *topicSet) unmirroredResults(topic string, queues []mirrorwire.Queue) (problems []string) {
	for _, q := range queues {
		if results := resultsTopicOf(topic, q); results != "" && f.mirrors[results] == nil {
			problems = append(problems, "its jobs' results would be lost in a failover; mirror "+results+" with the same command")
		}
	}
	return problems
}
