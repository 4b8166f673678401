package apply

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// Step is one change of the cluster: one entry, or policies that change together.
type Step struct {
	Entries declared.File `json:"entries"`
	// Unset lists the configs that the queue's entry removes.
	Unset []string `json:"unset,omitempty"`

	// topic is the only topic that the step affects. If it is empty, the step may affect any topic.
	topic string
	// isNew is true if the step creates a topic or a queue. isRoute is true if it creates an AMQP exchange, queue or
	// binding.
	isNew, isRoute bool
	// minor says that later steps seldom depend on it. It is left out of their counts if there are too many
	// steps; checkStillSafe then finds what the plan has missed.
	minor bool
}

// Harm describes the irreversible effects of a Step, which the user has to confirm.
type Harm struct {
	Removes *queuewire.Removals `json:"removes,omitempty"`
	// Lasting lists the irreversible effects other than removals.
	Lasting []string `json:"lasting,omitempty"`
	// SameQueues says that the step changes no queue or topic itself.
	SameQueues bool `json:"same_queues,omitempty"`
}

// Risks returns a sentence for each harm.
func (h Harm) Risks() []string {
	if h.Removes == nil {
		return h.Lasting
	}
	return append([]string{"it removes " + h.Removes.String()}, h.Lasting...)
}

// These limit the policies changed in one step, so that they fit into one call and one metadata command.
const (
	maxPoliciesPerStep    = 200
	maxPolicyBytesPerStep = queuewire.MaxCallBytes / 2
)

// preview adds to a plan what each change would remove. Two changes combined can remove data that neither removes
// alone, so each is evaluated on top of the earlier changes that may affect the same topic.
func (p *Planner) preview(ctx context.Context, plan Report) error {
	var earlier []*Step
	for i := range plan {
		a := &plan[i]
		step := stepOf(a)
		if step == nil || a.appliedWith != nil {
			continue
		}
		if step.isRoute { // it removes nothing, but dead letters may need it
			earlier = append(earlier, step)
			continue
		}
		others := joinPolicies(step, plan[i+1:])
		harm, err := p.harmOf(ctx, step, earlier)
		if errors.Is(err, admin.ErrNoFileCalls) {
			if !step.minor || step.isNew && step.Entries.Queues != nil { // a new queue may add partitions to an existing topic
				a.Risks = append(a.Risks, risksOnKafka(ctx, p.client, a)...)
			}
			continue
		}
		if err != nil {
			return fmt.Errorf("%s: count what it would remove: %w", a.Ref, err)
		}
		a.step = step
		a.Removes = harm.Removes
		a.Risks = harm.Risks() // the dry run has seen only this entry
		for _, other := range others {
			other.appliedWith = &i
			other.Risks = nil
		}
		if len(others) > 0 && a.Removes != nil {
			a.Risks[0] = "together with the other changes of policies, " + a.Risks[0]
		}
		step.minor = step.minor || harm.SameQueues && step.Entries.Cluster == nil
		if !step.isNew || !harm.SameQueues {
			earlier = append(earlier, step)
		}
	}
	return nil
}

// stepOf returns the Step to preview for an entry, or nil if the entry cannot affect jobs or records.
func stepOf(a *Applied) *Step {
	if !a.Differs() {
		return nil
	}
	created := a.Result == declared.Created
	deleted := a.Result == declared.Deleted
	step := &Step{isNew: created, minor: created || deleted}
	counts := true
	thing := a.entry.Thing
	switch t := thing.(type) {
	case *declared.Topic:
		step.topic = t.Name
		counts = !deleted
		if len(a.Changes) == 1 && a.Changes[0].What == "partitions" { // adding partitions needs no permission to alter configs
			thing = &declared.Topic{Name: t.Name, Partitions: t.Partitions}
		} else if kept, notes, _ := topicConfigs(t); len(notes) > 0 { // the plan has checked them
			known := *t
			known.Configs = kept
			thing = &known
		}
	case *declared.Queue:
		step.topic = t.Name
		step.Unset = t.Unset
	case *declared.SQSQueue:
		step.topic = cmp.Or(a.topic, t.Name)
	case *declared.Cluster, *declared.Group, *declared.Policy:
		step = &Step{}
	case *declared.Exchange, *declared.AMQPQueue, *declared.Binding:
		step.isRoute = created
		counts = created || deleted
	case *declared.VirtualHost, *declared.SNSTopic, *declared.Subscription: // messages may wait in them
		step.topic = a.Ref.String() // no topic has such a name
		counts = deleted
	default:
		return nil
	}
	if !counts {
		return nil
	}
	step.Entries.Add(thing)
	return step
}

// joinPolicies merges later policy changes into a policy's step, and returns the merged entries. If they were applied
// separately, a queue could briefly match the wrong policy.
func joinPolicies(step *Step, later Report) (joined []*Applied) {
	if step.Entries.Policies == nil {
		return nil
	}
	size := jsonBytes(step)
	for i := range later {
		policy, ok := later[i].entry.Thing.(*declared.Policy)
		if !ok || !later[i].Differs() {
			continue
		}
		size += jsonBytes(policy)
		if size > maxPolicyBytesPerStep || len(step.Entries.Policies) == maxPoliciesPerStep {
			break
		}
		step.Entries.Add(policy)
		joined = append(joined, &later[i])
	}
	return joined
}

func jsonBytes(v any) int {
	text, _ := json.Marshal(v) // marshalling entries cannot fail
	return len(text)
}

// callOverheadBytes is the size reserved in a call for everything except its steps.
const callOverheadBytes = 1 << 10

// maxReplayedSteps is the number of steps above which a preview omits the earlier minor steps, to avoid quadratic
// planning time. Policy steps are exempt, because they are few and depend on the routes.
const maxReplayedSteps = 50

func (p *Planner) harmOf(ctx context.Context, step *Step, earlier []*Step) (Harm, error) {
	var steps []*Step
	for _, other := range earlier {
		if other.topic == step.topic || other.topic == "" || step.topic == "" {
			steps = append(steps, other)
		}
	}
	steps = append(steps, step)
	tooLarge := func() bool { return jsonBytes(steps) > queuewire.MaxCallBytes-callOverheadBytes }
	if len(steps) > maxReplayedSteps && step.Entries.Policies == nil || tooLarge() {
		steps = slices.DeleteFunc(steps, func(other *Step) bool { return other.minor && other != step })
	}
	if tooLarge() {
		if !step.minor {
			return Harm{Lasting: []string{"too many changes come before it to count what it removes; apply the file in parts"}}, nil
		}
		steps = []*Step{step}
	}
	a, err := p.ask(ctx, FileCall{Preview: steps})
	return a.Harm, err
}

// checkStillSafe repeats the preview of a change that was harmless when planned. Jobs may have arrived since, or an
// earlier entry that would have protected them may have failed.
func (p *Planner) checkStillSafe(ctx context.Context, planned *Applied) error {
	if p.Yes || planned.step == nil || planned.Risks != nil {
		return nil
	}
	harm, err := p.harmOf(ctx, planned.step, nil)
	if planned.step.isNew { // an earlier entry may have created its topic, which now gets its partitions
		harm.Lasting = nil
	}
	if risks := harm.Risks(); risks != nil {
		return fmt.Errorf("the cluster has changed since the plan, and now %s; to accept that, run fanfold apply --yes", strings.Join(risks, "; "))
	}
	return err
}
