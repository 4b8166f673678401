package configs

import (
	"fmt"
	"strings"
)

// Markdown returns the table of configs as the text of docs/reference/configuration.md.
func Markdown() string {
	var b strings.Builder
	b.WriteString(`# Configuration

This page is generated from the table in ` + "`cluster/configs`" + `.

Names are Kafka's where Kafka has one. A value comes from the first of these places that has one:

1. the topic or group itself (` + "`fanfold topic alter`" + `, or any Kafka tool);
2. this node, set at run time;
3. all nodes, set at run time;
4. what the node was started with: a flag, ` + "`--set name=value`" + `, an environment variable (` + "`FANFOLD_`" + ` and the name in capitals, dots as underscores), the file given to ` + "`--config`" + `, in this order;
5. the default below.

Flags, environment and file also take sizes and durations with units: ` + "`1GiB`, `500MB`, `7d`, `1h30m`" + `. A value that asks for something that Fanfold cannot do is refused with the reason. An unknown name in the file or in ` + "`--set`" + ` is refused too, and the error names the nearest known one.

Configs marked * are Fanfold's own.

`)
	b.WriteString("## Topics\n\nEach can be set for a single topic. The broker configs in the fifth column set its default.\n")
	for _, group := range groupOrder {
		writeGroup(&b, Topic, group)
	}
	writeIgnored(&b)
	b.WriteString("\n## Groups\n\nEach can be set for a single consumer group or share group (resource type GROUP). The broker configs in the fifth column set its default.\n")
	for _, group := range groupOrder {
		writeGroup(&b, Group, group)
	}
	b.WriteString("\n## Client metrics\n\nEach can be set for a subscription to the metrics of clients (resource type CLIENT_METRICS, KIP-714). See [monitoring.md](../operation/monitoring.md#metrics-of-clients).\n")
	for _, group := range groupOrder {
		writeGroup(&b, ClientMetrics, group)
	}
	b.WriteString("\n## Brokers\n\nThe update mode says when a config can change: read-only at a restart, per-broker at run time for one node, cluster-wide at run time for one node or all. " +
		"Those marked ° can also be set for one listener: " +
		"`listener.name.internal.ssl.client.auth` is `ssl.client.auth` for the listener INTERNAL.\n")
	for _, group := range groupOrder {
		writeGroup(&b, Broker, group)
	}
	return b.String()
}

func writeIgnored(b *strings.Builder) {
	b.WriteString("\n### Accepted without effect\n\nThese are accepted, so that tools can copy a topic of any Kafka since 2.8. They have no effect, and are neither stored nor described. " +
		"The command line and the node's log say so.\n\n| Name | Type | Why |\n|---|---|---|\n")
	for i := range ignoredDefinitions {
		d := &ignoredDefinitions[i]
		fmt.Fprintf(b, "| `%s` | %s | %s |\n", d.Name, d.Type, d.Doc)
	}
}

func writeGroup(b *strings.Builder, kind Kind, group string) {
	first := true
	for _, d := range All(kind) {
		if d.Group != group {
			continue
		}
		if first {
			last := "Broker configs for the default"
			if kind == Broker {
				last = "Update mode"
			}
			fmt.Fprintf(b, "\n### %s\n\n| Name | Type | Default | Values | %s | What it does |\n|---|---|---|---|---|---|\n", group, last)
			first = false
		}
		writeRow(b, d)
	}
}

func writeRow(b *strings.Builder, d *Definition) {
	fallback := "none"
	switch {
	case d.NoDefault:
	case d.Default == "":
		fallback = "empty"
	default:
		fallback = ToHuman(d, d.Default)
	}
	name := "`" + d.Name + "`"
	if d.Own {
		name += " *"
	}
	if d.PerListener {
		name += " °"
	}
	last := d.Mode.String()
	if d.Kind != Broker {
		last = codes(d.Synonyms)
	}
	unit := d.Type.String()
	if d.Unit != NoUnit {
		unit += ", " + string(d.Unit)
	}
	valid := d.Valid.Text
	if d.Type == Boolean && valid == "" {
		valid = "true, false"
	}
	fmt.Fprintf(b, "| %s | %s | %s | %s | %s | %s |\n", name, unit, fallback, valid, last, d.Doc)
}

func codes(names []string) string {
	quoted := make([]string, len(names))
	for i, n := range names {
		quoted[i] = "`" + n + "`"
	}
	return strings.Join(quoted, ", ")
}
