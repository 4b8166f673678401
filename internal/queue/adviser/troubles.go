package adviser

import (
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// StuckFindings reports the stuck queues of the groups that this node coordinates.
func (a *Adviser) StuckFindings() (found []finding.Finding) {
	for _, g := range a.stalled() {
		for _, s := range g.Stuck {
			q := queuewire.Queue{Topic: s.Topic, Group: g.Group}
			found = append(found, finding.Finding{
				Severity: finding.Warning, Topic: q.Topic, Group: q.Group,
				What: fmt.Sprintf("%s is stuck: %s", q, s.Reason),
				Fix:  s.Remedy,
			})
		}
	}
	return found
}

// FailingFindings reports the failing queues of the groups that this node coordinates.
func (a *Adviser) FailingFindings() (found []finding.Finding) {
	for _, g := range a.stalled() {
		for _, f := range g.Failing {
			q := queuewire.Queue{Topic: f.Topic, Group: g.Group}
			found = append(found, finding.Finding{
				Severity: finding.Warning, Topic: q.Topic, Group: q.Group,
				What: fmt.Sprintf("%s is failing: %s", q, f.Reason),
				Fix:  "see the details: fanfold queue describe " + q.Args(),
			})
		}
	}
	return found
}

// ConsumerFindings reports the groups that this node coordinates whose consumers are missing, stuck or too slow. They
// are notes, because such a group may be stopped on purpose.
func (a *Adviser) ConsumerFindings() (found []finding.Finding) {
	for _, g := range a.all() {
		trouble, ok := jobs.GroupFinding(&g)
		if !ok {
			continue
		}
		f := finding.Finding{Severity: finding.Note, Group: g.Group, What: fmt.Sprintf("group %q: %s", g.Group, trouble.What), Fix: trouble.GroupRemedy()}
		if len(g.Topics) == 1 { // otherwise the text may name any of them, so only those who may describe the cluster see it
			f.Topic = g.Topics[0]
		}
		if g.Type == kindShare && f.Topic != "" {
			q := queuewire.Queue{Topic: f.Topic, Group: g.Group}
			f.What = fmt.Sprintf("%s: %s", q, trouble.What)
			if trouble.Kind == jobs.NoConsumers {
				f.Fix = "this is normal between the runs of a periodic worker; otherwise start a worker with: fanfold queue work " + q.Args() + " --exec COMMAND"
			}
		}
		found = append(found, f)
	}
	return found
}

// logStuck logs the queues of a group that have become stuck.
func (a *Adviser) logStuck(group string, before, now []queuewire.Trouble) {
	for _, s := range now {
		if !slices.ContainsFunc(before, func(known queuewire.Trouble) bool { return known.Topic == s.Topic }) {
			a.host.Log.Warn("a queue is stuck", "topic", s.Topic, "group", group, "cause", s.Reason, "remedy", s.Remedy)
		}
	}
}
