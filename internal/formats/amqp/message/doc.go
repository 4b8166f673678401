// Package message turns a message of AMQP into a record and back, and reads and writes the headers that
// a broker acts on. docs/reference/rabbitmq.md has the mapping. The package does no I/O and has no state.
//
// A message that was published over AMQP comes back with the same bytes. Any other record becomes a
// message too. Records and messages share their memory, and neither is changed once it is routed.
package message
