package configs

import (
	"fmt"
	"maps"
	"slices"
)

// ignoredDefinitions are the topic configs of Kafka 2.8 to 4.4 that Fanfold does not have. Tools that copy topics send
// them. If the topic is refused, such a tool writes anyway, and the topic is created with the default retention.
//
// They are not in the table, and never stored, so nodes of earlier releases meet no name that they do not know.
var ignoredDefinitions = []Definition{
	{
		Name: "message.format.version", Kind: Topic, Type: String,
		Doc: "Kafka 4 has removed it, and records are always stored in format 2",
	},
	{
		Name: "message.downconversion.enable", Kind: Topic, Type: Boolean,
		Doc: "Kafka 4 has removed it, and records are never converted to older formats",
	},
	{
		Name: "message.timestamp.difference.max.ms", Kind: Topic, Type: Long, Unit: Milliseconds, Valid: atLeast(0),
		Doc: "Kafka 4 has replaced it with message.timestamp.before.max.ms and message.timestamp.after.max.ms",
	},
	{
		Name: "max.decompressed.message.bytes", Kind: Topic, Type: Int, Unit: Bytes,
		Doc: "a topic cannot change the node's limits for decompressed records",
	},
	{Name: "remote.copy.lag.ms", Kind: Topic, Type: Long, Unit: Milliseconds, Doc: uploadsAtOnce},
	{Name: "remote.copy.lag.bytes", Kind: Topic, Type: Long, Unit: Bytes, Doc: uploadsAtOnce},
}

const uploadsAtOnce = "sealed segments of a tiered topic are uploaded at once"

var ignoredByName = index(ignoredDefinitions)

// Ignored returns the definition of a topic config that is accepted and has no effect, or nil for any other name. Most
// are configs that Kafka 4 has removed. Its Doc gives the reason, as a part of a sentence.
func Ignored(name string) *Definition { return ignoredByName[name] }

// IgnoredNote says that a topic config has no effect, and why. It is empty unless the config is [Ignored].
func IgnoredNote(name string) string {
	d := Ignored(name)
	if d == nil {
		return ""
	}
	return fmt.Sprintf("%s has no effect in Fanfold: %s", name, d.Doc)
}

// WithoutIgnored returns a copy of a topic's configs without the [Ignored] ones, and a note for people on each of those.
// The error is a [*ValueError].
func WithoutIgnored(set map[string]string) (kept map[string]string, notes []string, _ error) {
	kept = maps.Clone(set)
	for _, name := range slices.Sorted(maps.Keys(set)) {
		d := Ignored(name)
		if d == nil {
			continue
		}
		if _, err := Parse(d, set[name]); err != nil {
			return nil, nil, err
		}
		delete(kept, name)
		notes = append(notes, IgnoredNote(name))
	}
	return kept, notes, nil
}
