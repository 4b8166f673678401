// Package configs is the table of all settings: Kafka's configs of topics and
// brokers under Kafka's names, and the few that are Fanfold's own.
//
// A [Definition] says everything about a config once: type, unit, default,
// allowed values, the broker configs that govern a topic config's default, and
// when it can change. Parsing, validation, DescribeConfigs, the command line's
// help and docs/reference/configuration.md all come from it.
//
// Two rules hold for the table. A name is here only if something in Fanfold obeys
// it. A value is valid only if Fanfold then does what Kafka would do; any other value
// is refused with the reason. So "preallocate" takes only false. A few topic configs are accepted
// without effect, and are outside the table: see [Ignored].
//
// Values come in layers, and the first layer with a value wins: the topic's own
// override, the node's dynamic config, the cluster's dynamic default, what the node
// was started with (flag, environment, file), the default in the table.
//
// The package has no state, starts no goroutines and does no I/O.
package configs
