package apply

import (
	"cmp"
	"maps"
	"slices"

	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// localDefinitions is the export of the cluster that adopts definitions. An export has only the values that differ from
// those of a new queue, so it shows what somebody has set, in the same terms as the source's entries.
type localDefinitions struct {
	// things holds this cluster's definitions, by entry ID.
	things map[string]declared.Thing
	// secretPush holds the entry IDs of the queues whose push the export omits, because its URL may contain a secret.
	secretPush map[string]bool
	// groups holds the configs of groups that are not queues yet.
	groups map[string]declared.Texts
	// replace holds the entry IDs of the definitions that give way to the source's.
	replace map[string]bool
}

func indexLocal(export *FileAnswer) *localDefinitions {
	own := &localDefinitions{things: map[string]declared.Thing{}, secretPush: map[string]bool{}, groups: map[string]declared.Texts{}}
	own.replace = map[string]bool{}
	for _, e := range export.File.Entries() {
		own.things[e.ID()] = e.Thing
	}
	for _, g := range export.File.Groups {
		own.groups[g.Name] = g.Configs
	}
	for _, comment := range export.Comments {
		if comment.Kind == declared.HasSecretPush {
			own.secretPush[comment.Entry] = true
		}
	}
	return own
}

// withQueuesOf adds a "queues" entry for each SQS queue that has such an entry in this cluster's export. The added
// entry restores local settings that the source's equivalent SQS attributes would overwrite.
func (own *localDefinitions) withQueuesOf(f declared.File) *declared.File {
	listed := map[string]bool{}
	for _, q := range f.Queues {
		listed[declared.EntryOf(q).ID()] = true
	}
	f.Queues = slices.Clone(f.Queues)
	for _, sqs := range f.SQSQueues {
		q := &declared.Queue{Name: sqs.Name}
		if id := declared.EntryOf(q).ID(); own.things[id] != nil && !listed[id] {
			f.Add(q)
		}
	}
	return &f
}

// merge returns a source entry with this cluster's values taking precedence. It returns nil for a resource that exists
// here and cannot be merged, such as a schedule.
func (own *localDefinitions) merge(e declared.Entry) (declared.Thing, error) {
	if q, ok := e.Thing.(*declared.Queue); ok {
		return own.mergeQueue(e.ID(), q)
	}
	if own.replace[e.ID()] {
		return replacing(e.Thing, own.things[e.ID()]), nil
	}
	switch has := own.things[e.ID()].(type) {
	case nil:
		return e.Thing, nil
	case *declared.SQSQueue:
		return &declared.SQSQueue{Resource: mergeResource(e.Thing.(*declared.SQSQueue).Resource, has.Resource)}, nil
	case *declared.SNSTopic:
		return &declared.SNSTopic{Resource: mergeResource(e.Thing.(*declared.SNSTopic).Resource, has.Resource)}, nil
	case *declared.Subscription:
		merged := *has
		merged.Attributes = overlay(e.Thing.(*declared.Subscription).Attributes, has.Attributes)
		return &merged, nil
	}
	return nil, nil
}

// replacing returns a source entry that also resets the attributes which only the local definition has.
func replacing(source, local declared.Thing) declared.Thing {
	switch has := local.(type) {
	case *declared.SNSTopic:
		topic := *source.(*declared.SNSTopic)
		topic.Attributes = overlay(emptied(has.Attributes), topic.Attributes)
		return &topic
	case *declared.Subscription:
		subscription := *source.(*declared.Subscription)
		subscription.Attributes = overlay(emptied(has.Attributes), subscription.Attributes)
		return &subscription
	}
	return source
}

// emptied returns the attributes with empty values, which reset them.
func emptied(attributes declared.Texts) declared.Texts {
	empty := declared.Texts{}
	for name := range attributes {
		empty[name] = ""
	}
	return empty
}

// listedDefaults are the attributes that an export has even for a new SQS queue, with SQS's default values.
var listedDefaults = declared.Texts{"MessageRetentionPeriod": "345600", "VisibilityTimeout": "30", "DeduplicationScope": "queue"}

func mergeResource(source, own declared.Resource) declared.Resource {
	set := maps.Clone(own.Attributes)
	maps.DeleteFunc(set, func(name, value string) bool { return listedDefaults[name] == value })
	source.Attributes = overlay(source.Attributes, set)
	source.Tags = overlay(source.Tags, own.Tags)
	return source
}

// overlay merges maps. The later ones win.
func overlay(layers ...declared.Texts) declared.Texts {
	merged := declared.Texts{}
	for _, layer := range layers {
		maps.Copy(merged, layer)
	}
	return merged
}

// mergeQueue is merge for a queue. It omits partitions and replicas, because the mirror has already created the topic.
func (own *localDefinitions) mergeQueue(id string, source *declared.Queue) (*declared.Queue, error) {
	has, exists := own.things[id].(*declared.Queue)
	if !exists {
		has = &declared.Queue{Configs: own.groups[cmp.Or(source.Group, source.Name)]}
	}
	theirs, err := source.AsConfigs()
	if err != nil {
		return nil, err
	}
	ours, err := has.AsConfigs()
	if err != nil {
		return nil, err
	}
	theirs = overlay(theirs, source.Configs)
	deadLetters := source
	if choosesDeadLetters(has) {
		deadLetters = has
		delete(theirs, setting.DeadLetters)
		delete(theirs, setting.DeadLettersTo)
	}
	merged := &declared.Queue{Name: source.Name, Group: source.Group, DeadLetterTopic: deadLetters.DeadLetterTopic, DeadLetterQueue: deadLetters.DeadLetterQueue}
	merged.SetConfigs(overlay(theirs, ours, has.Configs))
	if has.Push == "" && !own.secretPush[id] {
		merged.Push = source.Push
		merged.PushTimeout = source.PushTimeout
	}
	return merged, nil
}

// choosesDeadLetters reports whether a queue has a non-default dead-letter target. An export lists the default topic
// too, so a topic name alone does not show that. Having no target counts as not set, because an interrupted run leaves
// an Entry.Target in that state, and because enabling dead letters loses no job.
func choosesDeadLetters(q *declared.Queue) bool {
	topic := *cmp.Or(q.DeadLetterTopic, new(""))
	return q.DeadLetterQueue != "" || q.Configs[setting.DeadLetters] != "" || topic != "" && topic != "dlq."+q.Name
}
