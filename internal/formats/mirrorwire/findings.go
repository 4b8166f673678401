package mirrorwire

import (
	"fmt"
	"strings"

	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Findings returns what is wrong with the mirror of a topic, according to its last report.
func (s *State) Findings(topic string, nowMillis int64) (found []finding.Finding) {
	silence, running := s.Silence(nowMillis)
	if !running && s.Promoted() {
		return nil
	}
	if !running {
		return []finding.Finding{{
			Severity: finding.Warning, Topic: topic,
			What: fmt.Sprintf("the mirror of %s is not running: its last report was %s ago", topic, units.FormatAge(silence.Milliseconds())),
			Fix:  "start the mirror again: fanfold mirror run --from " + strings.Join(s.Source.Brokers, ","),
		}}
	}
	warn := func(topic, group, format string, args ...any) {
		found = append(found, finding.Finding{
			Severity: finding.Warning, Topic: topic, Group: group,
			What: fmt.Sprintf(format, args...), Fix: "see the details: fanfold mirror status",
		})
	}
	if len(s.Progress.Problems) > 0 {
		warn(topic, "", "the mirror of %s has a problem: %s", topic, strings.Join(s.Progress.Problems, "; "))
	}
	for _, left := range s.Progress.Left {
		warn(left.Topic, "", "topic %s cannot be mirrored: %s", left.Topic, left.Why)
	}
	for _, g := range s.Progress.Groups {
		switch g.State {
		case Failing:
			warn(topic, g.Name, "the mirror of %s cannot copy the offsets of group %s", topic, g.Name)
		case Both:
			warn(topic, g.Name, "group %s reads %s both here and at the mirror's source", g.Name, topic)
		}
	}
	return found
}
