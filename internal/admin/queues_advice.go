package admin

import (
	"cmp"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Present fills the Configs of a queue, and its Advice: the findings with the remedies of the command line.
func Present(s *QueueState, allConfigs bool) {
	configs := make([]kadm.Config, len(s.AllConfigs))
	for i, c := range s.AllConfigs {
		configs[i] = kadm.Config{Key: c.Name, Value: c.Value, Source: kmsg.ConfigSource(c.Source)}
	}
	s.Configs = describeConfigs(configs, allConfigs)
	for i, shown := range s.Configs {
		if c := s.AllConfigs.Find(shown.Name); c.Policy {
			s.Configs[i].Source = "AMQP policy; without it: " + cmp.Or(ReadableValue(c.Name, c.Own), "none")
		}
	}
	s.Advice = make([]string, len(s.Findings))
	for i, f := range s.Findings {
		s.Advice[i] = f.What
		if remedy := Remedy(s, f); remedy != "" {
			s.Advice[i] += "; " + remedy
		}
	}
}

// Remedy says which commands help against a finding of a queue. It may be empty.
func Remedy(s *QueueState, f jobs.Finding) string {
	q := s.Key().Args()
	switch f.Kind {
	case jobs.WithoutTopic:
		return fmt.Sprintf("create a new queue with: fanfold queue create %s; or delete this one with: fanfold queue delete %[1]s", q)
	case jobs.Paused:
		if s.Push != nil && s.Push.Problem != "" {
			return "fix the problem with its push first, and then resume it with: fanfold queue resume " + q
		}
		return "resume it with: fanfold queue resume " + q
	case jobs.CutOff:
		return "if the handlers have ended, stop the wait with: fanfold queue resume " + q
	case jobs.OnMirror:
		return "when the source's producers and workers have stopped, run: fanfold mirror promote " + s.Topic
	case jobs.UnheardNodes:
		return "check the nodes with: fanfold cluster status"
	case jobs.NoWorkers:
		return "start a worker with: fanfold queue work " + q + " --exec COMMAND"
	case jobs.LockLimit:
		return fmt.Sprintf("raise the limit with: fanfold queue create %s -c %s=NUMBER", q, setting.MaxLocks)
	case jobs.Transaction:
		return "find it with: fanfold transaction list"
	case jobs.KeyOrder, jobs.Limited:
		return "list the jobs with: fanfold queue peek " + q
	case jobs.KeptOnDisk:
		return "see them with: fanfold queue peek " + q
	case jobs.DeadQueueMissing:
		return "create it with: fanfold queue create " + s.DeadTopic
	case jobs.DeadTopicMissing:
		return "create it with: fanfold queue create " + q
	case jobs.DeadJobs:
		return fmt.Sprintf("see why with: fanfold queue peek %s --state dead; retry them with: fanfold queue redrive %[1]s", q)
	case jobs.Failing, jobs.Retrying:
		if s.Retrying == nil || *s.Retrying == 0 {
			return f.Told
		}
		return fmt.Sprintf("see why with: fanfold queue peek %s --state retrying", q)
	case jobs.NoDeadTopic:
		return fmt.Sprintf("add one with: fanfold queue create %s --dead-letters dlq.%s", q, s.Topic)
	case jobs.NotKept, jobs.DeadNotKept:
		return "keep them with: fanfold queue create " + q
	case jobs.BackoffCut:
		return fmt.Sprintf("raise the limit with: fanfold queue create %s --max-backoff %s", q, units.FormatMillis(s.AllConfigs.Number(setting.Backoff)))
	}
	return f.Told
}
