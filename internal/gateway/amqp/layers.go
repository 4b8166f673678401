package amqp

import (
	"slices"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// What policies give to a stored queue is kept apart from its own configs (setting.Layers). A stream has the configs of its topic.

func layersKey(q *Queue, group string) string {
	if q.IsStream() {
		group = ""
	}
	return setting.LayersKey(q.Topic, group)
}

// argumentConfigs returns the configs that the arguments of a queue or a stream stand for.
func argumentConfigs(q *Queue) map[string]string {
	if q.IsStream() {
		return retentionConfigs(q.Rules.Stream)
	}
	configs := allConfigsOf(q)
	if configs[setting.DeadLetters] == "" { // a stored "" would say that somebody wants no dead letters
		delete(configs, setting.DeadLetters)
	}
	return configs
}

// layersFor returns what the policies give to a queue that follows them. The own configs are still to be put under that.
func (v *view) layersFor(ruled *Queue) (l setting.Layers) {
	if len(v.Policies(ruled.VirtualHost)) == 0 {
		return l
	}
	declared, all := argumentConfigs(ruled.Unruled()), argumentConfigs(ruled)
	l = setting.Layers{Policy: map[string]string{}, Declared: map[string]string{}}
	for name, value := range argumentConfigs(v.OnlyRuled(ruled)) { // also a limit above an argument, which somebody may raise later
		if setting.IsLimit(name) && value != "-1" && value != newQueueConfigs[name] {
			l.Policy[name] = value
		}
	}
	for name, value := range all {
		if value != declared[name] {
			l.Policy[name] = value
		}
	}
	if _, routes := l.Policy[setting.DeadLetters]; routes {
		l.Policy[setting.DeadLettersTo] = setting.ToRouter
	}
	for name := range l.Policy {
		if declared[name] != "" && !setting.IsLimit(name) {
			l.Declared[name] = declared[name]
		}
	}
	return l
}

// storing returns the change that stores layers, if there are any.
func storing(key string, l setting.Layers, owners []queueapi.Owner) []queueapi.Change {
	if len(l.Policy) == 0 {
		return nil
	}
	return []queueapi.Change{{Key: key, Value: l.Value(), Owners: owners}}
}

// firstLayers is storing for a queue that is created as the policies want it.
func (v *view) firstLayers(ruled *Queue, group string) []queueapi.Change {
	_, l := v.layersFor(ruled).Over(argumentConfigs(ruled.Unruled()))
	return storing(layersKey(ruled, group), l, nil)
}

// guessOwn returns the own configs of a queue that has no layers. Without an applied policy they are those that it has.
// Otherwise release 0.4 has written the policy's values over them. Then a config that still has such a
// value goes back to the declaration, and any other was set by hand. Where the policy stays as it is, so does that.
func (g *Gateway) guessOwn(v *view, q, ruled *Queue, has map[string]string) (own map[string]string, waived []string) {
	declared, given, next := argumentConfigs(q.Unruled()), argumentConfigs(q), argumentConfigs(ruled)
	own = setting.Layers{}.Own(has)
	policy := v.layersFor(ruled).Policy
	for name, value := range given {
		now, set := has[name]
		stillGiven := now == value || !set && (name == setting.Deliveries || name == setting.Overflow) // a new queue stores no default
		if name == setting.DeadLettersTo {
			stillGiven = stillGiven && has[setting.DeadLetters] == given[setting.DeadLetters]
		}
		switch ownValue, isDeclared := declared[name]; {
		case !stillGiven && value == next[name] && policy[name] != "" && name != setting.DeadLettersTo:
			waived = append(waived, name)
		case !stillGiven, value == ownValue:
		case isDeclared:
			own[name] = ownValue
		default:
			delete(own, name)
		}
	}
	limited := setting.Of(setting.MaxJobs).On(own) || setting.Of(setting.MaxBytes).On(own)
	if overflow, set := has[setting.Overflow]; set && limited && own[setting.Overflow] == "" && next[setting.Overflow] == overflow {
		own[setting.Overflow] = overflow // otherwise a length that was set by hand would now mean to refuse
	}
	// What the policy has replaced is not known. But this topic is there only if the queue has had it.
	if usual := g.queues.UsualDeadTopic(v.defs, q.Topic); usual != "" && own[setting.DeadLetters] == "" && has[setting.DeadLetters] != "" {
		own[setting.DeadLetters] = usual
	}
	slices.Sort(waived)
	return own, waived
}
