// Package rabbitdefs reads the definitions that RabbitMQ exports as JSON, and says what to declare for
// them. docs/amqp-management.md has the rules.
//
// Policies become the arguments that they stand for (policies.go). Everything that has no counterpart
// becomes a [Note] (notes.go), and so does each part of the file that this package does not know.
//
// The package has no state and starts no goroutines.
package rabbitdefs
