package queueapi

import "slices"

// A mirror does not copy push secrets, so the endpoint may not know the secret with which a promoted queue signs.
// A secret that is set while the topic is a mirror is therefore marked as unproven, until the endpoint accepts a job.
// The mark outlasts later changes of the secret, because the operator's correction may be wrong too.

// unprovenSecretLevel is the feature level from which the mark is stored.
const unprovenSecretLevel = 14

// SuppliedSecret is the mark's value if an operator has supplied the secret. The mark of a generated secret is empty.
const SuppliedSecret = "supplied"

// UnprovenSecretKey returns the key of the definition that marks a queue's push secret as unproven.
func UnprovenSecretKey(q Queue) string { return "push-unproven/" + q.Topic + "/" + q.Group }

// planUnprovenSecret sets the mark when a mirror's push changes, and removes the mark together with the push.
func (m *queuePlanner) planUnprovenSecret(after *PushTarget) {
	change := Change{Key: UnprovenSecretKey(m.d.Queue), Remove: after.URL == ""}
	mark, marked := m.Before.Definition(change.Key)
	switch {
	case m.d.Push.Secret != "":
		change.Value = SuppliedSecret
	case !m.d.Push.NewSecret && !change.Remove:
		change.Value = mark.Value
	}
	needsMark := m.Before.IsMirror(m.d.Topic) && m.Before.FeatureLevel() >= unprovenSecretLevel
	if marked && (change.Remove || change.Value != mark.Value) || !change.Remove && needsMark {
		m.d.Definitions = append(slices.Clip(m.d.Definitions), change)
	}
}
