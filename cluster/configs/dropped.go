package configs

import (
	"fmt"
	"maps"
	"slices"
)

// droppedDefinitions are the topic configs of Kafka 2.8 to 3.9 that Kafka 4 has removed. Tools that copy topics still
// send them. If the topic is refused, such a tool writes anyway, and the topic is created with the default retention.
//
// They are not in the table, and never stored: DescribeConfigs answers as Kafka 4 does, and nodes of earlier
// releases never meet a name that they do not know.
var droppedDefinitions = []Definition{
	{Name: "message.format.version", Kind: Topic, Type: String,
		Doc: "records are always stored in format 2"},
	{Name: "message.downconversion.enable", Kind: Topic, Type: Boolean,
		Doc: "records are never converted to older formats"},
	{Name: "message.timestamp.difference.max.ms", Kind: Topic, Type: Long, Unit: Milliseconds, Valid: atLeast(0),
		Doc: "use message.timestamp.before.max.ms and message.timestamp.after.max.ms"},
}

var droppedByName = index(droppedDefinitions)

// Dropped returns the definition of a topic config that Kafka 4 has removed, or nil for any other name. Such a config is
// accepted and has no effect. Its Doc says why, as a part of a sentence.
func Dropped(name string) *Definition { return droppedByName[name] }

// WithoutDropped returns a copy of a topic's configs without the ones that Kafka 4 has removed, and a note for people on
// each of those. The error is a [*ValueError].
func WithoutDropped(set map[string]string) (kept map[string]string, notes []string, _ error) {
	kept = maps.Clone(set)
	for _, name := range slices.Sorted(maps.Keys(set)) {
		d := Dropped(name)
		if d == nil {
			continue
		}
		if _, err := Parse(d, set[name]); err != nil {
			return nil, nil, err
		}
		delete(kept, name)
		notes = append(notes, DroppedNote(name))
	}
	return kept, notes, nil
}

// DroppedNote says that a topic config has no effect, and why. It is empty unless Kafka 4 has removed the config.
func DroppedNote(name string) string {
	d := Dropped(name)
	if d == nil {
		return ""
	}
	return fmt.Sprintf("%s has no effect in Fanfold, and Kafka 4 has removed it: %s", name, d.Doc)
}
