package catalog

import (
	"encoding/json"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// Plan collects the steps of one command.
type Plan struct {
	Before *cluster.Image // on which it is based
	Image  *cluster.Image // after the steps so far
	Err    error          // why a step was refused; later ones are ignored

	guards, steps []cluster.Command
}

// NewPlan returns a Plan without steps.
func NewPlan(image *cluster.Image) *Plan { return &Plan{Before: image, Image: image} }

// RestsOnGroup has the command refused if a group's configs or queues change first.
func (p *Plan) RestsOnGroup(group string) {
	p.guards = append(p.guards, p.Before.GroupUnchanged(group))
}

// RestsOnTopic has the command refused if a topic, or the queues that use it, change first.
func (p *Plan) RestsOnTopic(topic string) {
	p.guards = append(p.guards, p.Before.TopicUnchanged(topic))
}

// Add validates a step, and adds it.
func (p *Plan) Add(step cluster.Command) {
	if p.Err == nil {
		p.Err = p.Image.Validate(step)
	}
	if p.Err == nil {
		p.Image, p.steps = p.Image.With(step), append(p.steps, step)
	}
}

// Steps returns the steps that change something.
func (p *Plan) Steps() []cluster.Command { return p.steps }

// Command returns the command to propose.
func (p *Plan) Command() *cluster.Together {
	return &cluster.Together{ID: NewID(), Steps: slices.Concat(p.guards, p.steps)}
}

// NewID returns the id for a command or a queue.
func NewID() uint64 { return rand.Uint64() | 1 }

// definedTogether keeps a step within the limits of cluster.Define, however long its keys are.
const definedTogether = 200

// Define adds changes of definitions.
func (p *Plan) Define(changes ...cluster.DefinitionChange) {
	for some := range slices.Chunk(changes, definedTogether) {
		p.Add(&cluster.Define{ID: NewID(), Changes: some})
	}
}

// NewQueue returns an entry on the topic that has its name now.
func NewQueue(image *cluster.Image, key cluster.QueueKey, configs map[string]string) *cluster.Queue {
	q := &cluster.Queue{ID: NewID(), QueueKey: key, Configs: configs}
	if name, ok := nameOf(key.Topic, configs[setting.Name]); ok {
		q.VirtualHost, q.Name = name.VirtualHost, name.Name
	}
	if t := image.Topic(key.Topic); t != nil {
		q.TopicID, q.HoldsDeadLetters = t.ID, key.Topic == key.Group && TakesDeadLetters(t)
	}
	return q
}

// Create adds a queue, in place of what earlier ones with its name have left.
func (p *Plan) Create(q *cluster.Queue) {
	key := queuewire.Queue(q.QueueKey)
	p.RestsOnGroup(q.Group)
	p.Define(LooseDefinitions(p.Image, key)...)
	p.unmark(key)
	if !HasQueues(p.Image, q.Group) { // the entry has taken over the others
		ofGroup, inAdvance := maps.Clone(q.Configs), SetForGroup(p.Image, q.Group)
		maps.DeleteFunc(ofGroup, func(name, value string) bool {
			had, set := inAdvance[name]
			return !setting.Of(name).Is(setting.WholeGroup) && (!set || had != value)
		})
		p.setGroupConfigs(q.Group, ofGroup)
	}
	p.Add(&cluster.CreateQueue{Queue: *q})
}

// HasQueues reports whether a group has an entry.
func HasQueues(image *cluster.Image, group string) bool {
	for range image.QueuesOfGroup(group) {
		return true
	}
	return false
}

// setGroupConfigs replaces the configs of a group that has no queues.
func (p *Plan) setGroupConfigs(group string, configs map[string]string) {
	if maps.Equal(configs, p.Image.GroupConfigs(group)) {
		return
	}
	step := &cluster.AlterGroupConfigs{Group: group, Replace: true}
	for _, name := range slices.Sorted(maps.Keys(configs)) {
		step.Ops = append(step.Ops, cluster.ConfigOp{Name: name, Value: configs[name]})
	}
	p.Add(step)
}

func adopted(image *cluster.Image, key cluster.QueueKey) *cluster.Queue {
	configs := Configs(image, queuewire.Queue(key))
	q := NewQueue(image, key, configs)
	q.Adopted = true
	if t := image.Topic(key.Topic); t != nil && key.Topic == key.Group && ofGateway(configs) {
		q.OwnsTopic = configs[setting.Name] != "" || strings.EqualFold(t.Configs[setting.DeleteFinished], "true")
	}
	if AwaitsBackfill(image, key.Group) {
		q.ID = backfillID(key, q.TopicID)
	}
	return q
}

// Adopt adds the missing entries of a share group that works on some topics. That must have been seen
// while the plan's image was this node's, or later.
func (p *Plan) Adopt(group string, topics []string) {
	if AwaitsBackfill(p.Before, group) && !HasQueues(p.Before, group) && halfMade(p.Before, group, topics) {
		topics = append(slices.Clip(topics), group)
	}
	deleted := map[string]bool{}
	for gone := range p.Before.DeletedQueuesOf(group) {
		deleted[gone.Topic] = true
	}
	for _, topic := range topics {
		if key := (cluster.QueueKey{Topic: topic, Group: group}); p.Image.Queue(key) == nil && !deleted[topic] {
			p.Add(&cluster.CreateQueue{Queue: *adopted(p.Before, key)})
			p.unmark(queuewire.Queue(key))
		}
	}
	if len(p.steps) > 0 {
		p.RestsOnGroup(group)
	}
}

// DeleteIfSpent removes the queue of a dead-letter topic that is deleted, and that no queue needs.
func (p *Plan) DeleteIfSpent(name string) {
	e := Of(p.Image, p.Image.Queue(cluster.QueueKey{Topic: name, Group: name}))
	if e.Queue == nil || !e.HoldsDeadLetters || e.Works() || GetsDeadLetters(p.Image, name) {
		return
	}
	p.RestsOnTopic(name)
	p.Delete(e, false)
}

// deletedPrefix begins the key of a definition which says that a queue was deleted, while its topic has
// stayed. For older clients, the last queue of a group also leaves the config setting.ResetDeleted. Sweep ends both.
const deletedPrefix = "queue/deleted/"

func deletedKey(q queuewire.Queue) string { return deletedPrefix + q.Topic + "/" + q.Group }

func (p *Plan) unmark(q queuewire.Queue) {
	if _, marked := p.Image.Definition(deletedKey(q)); marked {
		p.Define(cluster.DefinitionChange{Key: deletedKey(q), Remove: true})
	}
}

// Join adds the entry for a further topic of a group, if a member that joins would take on settings of another
// queue that remove jobs or hold them up. Older releases have stored those for the whole group.
func (p *Plan) Join(key queuewire.Queue) {
	q, set := adopted(p.Image, cluster.QueueKey(key)), SetForGroup(p.Image, key.Group)
	own := maps.Clone(q.Configs)
	maps.DeleteFunc(own, func(name, _ string) bool { return setting.Of(name).Is(setting.Private) && set[name] == "" })
	if len(own) < len(q.Configs) && p.Image.Topic(key.Topic) != nil {
		q.Configs = own
		p.Create(q)
	}
}

// Delete removes a queue with its settings. If its topic stays, a worker that comes later must not run the
// finished jobs again, so it leaves a mark.
func (p *Plan) Delete(e Entry, topicStays bool) {
	p.RestsOnGroup(e.Group)
	p.Add(&cluster.DeleteQueue{ID: e.ID, Version: e.Version})
	var left map[string]string
	if topicStays && e.Works() {
		p.Define(LooseDefinitions(p.Image, e.Key())...)
		left = map[string]string{setting.Reset: setting.ResetDeleted}
	}
	if !HasQueues(p.Image, e.Group) {
		if p.Image.Validate(&cluster.AlterGroupConfigs{Group: e.Group}) != nil {
			return // the cluster has no room for the mark, which must not prevent the deletion
		}
		p.setGroupConfigs(e.Group, left)
	}
	if left != nil {
		p.RestsOnTopic(e.Topic) // it owns the mark
		p.Define(cluster.DefinitionChange{Key: deletedKey(e.Key()), Owners: []cluster.Owner{cluster.TopicOwner(e.Log.ID)}})
	}
}

// endsKey names the definition that says where a topic of dead letters ended when its queue was last deleted.
func endsKey(topic string) string { return deletedPrefix + "/" + topic }

// NoteEnds stores up to which offsets dead letters are deleted with their queue.
func (p *Plan) NoteEnds(t *cluster.Topic, ends []int64) {
	value, _ := json.Marshal(ends) // numbers cannot fail
	p.RestsOnTopic(t.Name)
	p.Define(cluster.DefinitionChange{Key: endsKey(t.Name), Value: string(value), Owners: []cluster.Owner{cluster.TopicOwner(t.ID)}})
}

// NotedEnds returns what NoteEnds has stored, or nil.
func NotedEnds(image *cluster.Image, topic string) (ends []int64) {
	d, _ := image.Definition(endsKey(topic))
	_ = json.Unmarshal([]byte(d.Value), &ends) // it is empty if there is none
	return ends
}

// DeleteOfGroup removes queues as Kafka's requests do: all of a group with the group itself, or with a topic
// only that one. As in Kafka, the group's configs stay, but not a queue's own that remove jobs or hold them up.
func (p *Plan) DeleteOfGroup(group, topic string) {
	p.RestsOnGroup(group)
	left, set := maps.Clone(Configs(p.Image, queuewire.Queue{Group: group})), SetForGroup(p.Image, group)
	maps.DeleteFunc(left, func(name, _ string) bool { return setting.Of(name).Is(setting.Private) && set[name] == "" })
	for q := range p.Image.QueuesOfGroup(group) {
		if topic == "" || q.Topic == topic {
			p.Add(&cluster.DeleteQueue{ID: q.ID, Version: q.Version, KeepGroup: topic != ""})
			p.Define(LooseDefinitions(p.Image, queuewire.Queue(q.QueueKey))...)
		}
	}
	if len(p.steps) > 0 && !HasQueues(p.Image, group) {
		p.setGroupConfigs(group, left)
	}
}

// Harm returns a queue that would lose something by a deletion of topics, with the text of
// queuewire.Deletion.Harms.
func Harm(image *cluster.Image, d queuewire.Deletion) (*cluster.Queue, string) {
	for _, topic := range d.Topics() {
		if image.Topic(topic) == nil {
			continue
		}
		for _, q := range slices.AppendSeq(slices.Collect(image.QueuesOfTopic(topic)), image.QueuesWithTarget(topic)) {
			if harm := d.Harms(q.Group, q.Topic, q.DeadLetterTarget()); harm != "" && image.Topic(q.Topic) != nil {
				return q, harm
			}
		}
	}
	return nil, ""
}
