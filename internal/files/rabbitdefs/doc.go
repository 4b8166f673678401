// Package rabbitdefs reads the definitions that RabbitMQ exports as JSON, and says what to declare for
// them. docs/reference/rabbitmq.md has the rules.
//
// It also says which arguments a [Policy] stands for (policies.go), for the broker too. Everything that has no counterpart
// becomes a [Note] (notes.go), and so does each part of the file that this package does not know.
//
// The package has no state and starts no goroutines.
package rabbitdefs
