package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// Extra is a queue setting that no entry mentions, spelled as it would be in the file.
type Extra struct {
	What  string `json:"what"`
	Value string `json:"value"`
	// Default is the value to which --exact would reset the setting.
	Default string `json:"default"`
	// Fixed is true if the setting cannot be changed, so that --exact fails.
	Fixed bool `json:"fixed,omitempty"`
}

// Extras is a node's answer about the queue or subscription of one entry.
type Extras struct {
	queuewire.Queue
	// Configs lists the configs in which the queue differs from a new queue of its protocol. Before is the current
	// value.
	Configs []declared.Change `json:"configs,omitempty"`
	// Unset names those of Configs that a new queue does not set.
	Unset []string `json:"unset,omitempty"`
	// Named lists the configs that the entry sets.
	Named []string `json:"named,omitempty"`
	// Attributes lists the SQS or SNS attributes that are not configs, and that the entry does not mention.
	Attributes []declared.Change `json:"attributes,omitempty"`
	// Hidden is the reason why the caller may not see the settings, or empty.
	Hidden string `json:"hidden,omitempty"`

	// Fixed holds the policy_arguments that the entry lacks, as JSON.
	Fixed string `json:"fixed,omitempty"`
	// DeadLettersTo is the kind of the queue's dead-letter target.
	DeadLettersTo string `json:"dead_letters_to,omitempty"`
	// SecretPush is true if the push URL has parts that are never displayed.
	SecretPush bool `json:"secret_push,omitempty"`
}

// These pseudo-config names represent a queue's push settings in Extras.Configs.
const (
	PushSetting        = "push"
	PushTimeoutSetting = "push_timeout"
)

// declaredQueue is an existing queue or subscription that the file declares. A queue may have two entries: one for
// its protocol, and one under "queues".
type declaredQueue struct {
	Extras
	// last is the entry under "queues" if there is one, and otherwise the protocol's entry.
	last declared.Entry
}

// findExtras returns the queues that exist, by the marks of their entries.
func (p *Planner) findExtras(ctx context.Context, entries []declared.Entry) (map[*declared.Mark]*declaredQueue, error) {
	byEntry := map[*declared.Mark]*declaredQueue{}
	byKey := map[queuewire.Queue]*declaredQueue{}
	named := map[[3]string]bool{}
	groups := map[string]declared.Texts{}
	for _, e := range entries {
		if g, ok := e.Thing.(*declared.Group); ok {
			groups[g.Name] = g.Configs
		}
		found, err := p.extrasOf(ctx, e)
		switch {
		case err != nil && (p.Exact || ctx.Err() != nil):
			return nil, fmt.Errorf("%s: look for settings beyond the entry: %w", e.Ref, err)
		case err != nil:
			p.Warning = cmp.Or(p.Warning, fmt.Sprintf("settings beyond the entries may be missing from the list: %s: %s", e.Ref, admin.PlainText(err)))
		}
		if found == nil {
			continue
		}
		if _, ok := e.Thing.(*declared.Subscription); ok {
			byEntry[e.Mark] = &declaredQueue{*found, e}
			continue
		}
		for _, config := range found.Named {
			named[scopeOf(found.Queue, config)] = true
		}
		q := byKey[found.Queue]
		switch _, plain := e.Thing.(*declared.Queue); {
		case q == nil:
			q = &declaredQueue{*found, e}
		case plain:
			q.last = e
		default: // the protocol's entry decides what a new queue would be like
			q.Extras = *found
		}
		byKey[found.Queue] = q
		byEntry[e.Mark] = q
	}
	for _, q := range byKey {
		for config := range groups[q.Group] {
			named[scopeOf(q.Queue, config)] = true
		}
		// Removing the push also removes its timeout.
		if !named[scopeOf(q.Queue, PushSetting)] {
			named[scopeOf(q.Queue, PushTimeoutSetting)] = true
		}
		q.Configs = slices.DeleteFunc(q.Configs, func(c declared.Change) bool { return named[scopeOf(q.Queue, c.What)] })
	}
	return byEntry, nil
}

// scopeOf returns a map key for a queue's config. A group-wide config has the same key for all of the group's
// queues.
func scopeOf(q queuewire.Queue, config string) [3]string {
	if config != PushSetting && config != PushTimeoutSetting && setting.Of(config).Is(setting.WholeGroup) {
		q.Topic = ""
	}
	return [3]string{q.Topic, q.Group, config}
}

// extrasOf asks a node for the Extras of an entry. It returns nil unless the entry declares that a queue or
// subscription should exist.
func (p *Planner) extrasOf(ctx context.Context, e declared.Entry) (*Extras, error) {
	call := FileCall{Extras: &declared.File{}}
	call.Extras.Add(e.Thing)
	if f := call.Extras; e.Absent || len(f.Queues)+len(f.SQSQueues)+len(f.AMQPQueues)+len(f.Subscriptions) == 0 {
		return nil, nil
	}
	a, err := p.ask(ctx, call)
	if a.Extras != nil && a.Extras.Hidden != "" {
		err = errors.New(a.Extras.Hidden)
	}
	return a.Extras, err
}

// extra returns the config with a name, or the zero value.
func (q *declaredQueue) extra(name string) (none declared.Change) {
	for _, c := range q.Configs {
		if c.What == name {
			return c
		}
	}
	return none
}

// addPushRisks adds a risk for each reset that removes a push with secrets, which an export could not restore.
func addPushRisks(plan Report, queues map[*declared.Mark]*declaredQueue) {
	ended := map[queuewire.Queue]bool{}
	for _, q := range queues {
		ended[q.Queue] = q.SecretPush && q.extra(PushSetting).What != ""
	}
	for i := range plan {
		if q, ok := plan[i].entry.Thing.(*declared.Queue); ok && ended[queuewire.Queue{Topic: q.Name, Group: cmp.Or(q.Group, q.Name)}] {
			plan[i].Risks = append(plan[i].Risks, "it ends a push whose URL may have a secret, and so is in no export")
		}
	}
}

// withResets returns the entries with their queues' extras explicitly set to the defaults, so that a reset is shown,
// counted and checked like any other change.
func withResets(entries []declared.Entry, queues map[*declared.Mark]*declaredQueue) (exact []declared.Entry) {
	for _, e := range entries {
		q := queues[e.Mark]
		if q == nil {
			exact = append(exact, e)
			continue
		}
		switch t := e.Thing.(type) {
		case *declared.Queue:
			e.Thing = q.reset(*t)
			exact = append(exact, e)
			continue
		case *declared.SQSQueue:
			reset := *t
			reset.Attributes = q.resetAttributes(t.Attributes)
			e.Thing = &reset
		case *declared.Subscription:
			reset := *t
			reset.Attributes = q.resetAttributes(t.Attributes)
			e.Thing = &reset
		}
		exact = append(exact, e)
		if q.last.Mark == e.Mark && len(q.Configs) > 0 { // the entry of its protocol cannot name configs
			exact = append(exact, declared.EntryOf(q.reset(declared.Queue{Name: q.Topic, Group: q.Group, Mark: *e.Mark})))
		}
	}
	return exact
}

func (q *declaredQueue) reset(entry declared.Queue) *declared.Queue {
	given := entry.Configs
	entry.Configs = declared.Texts{}
	maps.Copy(entry.Configs, given)
	for _, c := range q.Configs {
		switch {
		case c.What == PushSetting:
			entry.Push = c.After
		case c.What == PushTimeoutSetting:
			entry.PushTimeout = c.After
		case slices.Contains(q.Unset, c.What):
			entry.Unset = append(entry.Unset, c.What)
		default:
			entry.Configs[c.What] = c.After
		}
	}
	return &entry
}

func (q *declaredQueue) resetAttributes(given declared.Texts) declared.Texts {
	all := declared.Texts{}
	maps.Copy(all, given)
	for _, c := range q.Attributes {
		all[c.What] = c.After
	}
	return all
}
