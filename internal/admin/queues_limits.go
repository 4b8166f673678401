package admin

import (
	"strings"

	"github.com/fanfold/fanfold/internal/queue/setting"
	"github.com/fanfold/fanfold/internal/text/units"
)

// adviseOnLimits names the limits for which jobs wait.
func (s *QueueState) adviseOnLimits() {
	if count(s.Limited) == 0 {
		return
	}
	var set []string
	for _, name := range []string{setting.Rate, setting.Concurrency, setting.KeyRate, setting.KeyConcurrency} {
		if value := s.configs.value(name); value != "" && value != "0" && value != setting.Of(name).Off {
			set = append(set, "--"+setting.Of(name).Flag+" "+value)
		}
	}
	s.add("its limits (%s) hold up %s, and more workers do not help with those; see which with: fanfold queue peek %s",
		strings.Join(set, ", "), units.Plural(*s.Limited, "ready job"), Queue{Topic: s.Topic, Group: s.Group}.Args())
}
