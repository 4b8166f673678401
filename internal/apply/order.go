package apply

import (
	"slices"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/files/declared"
)

// exemptionsFirst puts the topics that get a value of their own before the cluster's change of that default, which
// would hold for them meanwhile. New topics stay behind: they have nothing to lose, and may need the cluster's configs.
func exemptionsFirst(plan Report) Report {
	if len(plan) == 0 || plan[0].Kind != declared.KindCluster {
		return plan
	}
	replacesDefault := func(own declared.Change) bool {
		d := configs.Lookup(configs.Topic, own.What)
		return d != nil && slices.ContainsFunc(plan[0].Changes, func(c declared.Change) bool { return slices.Contains(d.Synonyms, c.What) })
	}
	var first, rest Report
	for i := range plan {
		if a := &plan[i]; a.Kind == declared.KindTopic && a.Result == declared.Changed && slices.ContainsFunc(a.Changes, replacesDefault) {
			first = append(first, *a)
		} else {
			rest = append(rest, *a)
		}
	}
	return append(first, rest...)
}

// outdatedBy returns a test for the things that may differ after the changes of a plan, although they do not before.
func outdatedBy(plan Report) func(declared.Thing) bool {
	changes := plan.Differences() > 0
	changesPolicy := slices.ContainsFunc(plan, func(a Applied) bool {
		_, isPolicy := a.entry.Thing.(*declared.Policy)
		return isPolicy && a.Differs()
	})
	return func(thing declared.Thing) bool {
		if q, ok := thing.(*declared.Queue); ok { // it may name a default that a policy replaces
			return changesPolicy && !q.Absent
		}
		return changes && isOperator(thing) // its queue may get another dead-letter topic
	}
}
