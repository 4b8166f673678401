package queueapi

import (
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/queue/schedule"
	"github.com/fanfold/fanfold/internal/queue/schedule/ticks"
)

// ScheduleWarning describes behaviour that may surprise a schedule's author, or returns "". The warning is not
// stored, because it depends on queue settings that may change.
func (s *Service) ScheduleWarning(def *schedule.Stored) string {
	texts := []string{ticks.Doubt(def.Cron)}
	if m, err := scheduledMessage(&def.Message); err == nil && m.usedOptions() != 0 { // it was checked when it was stored
		texts = append(texts, warningOf(m.usedOptions()&s.queues.IgnoredHeaders(def.TopicID, def.Partition)))
	}
	return strings.Join(slices.DeleteFunc(texts, func(text string) bool { return text == "" }), "; also, ")
}
