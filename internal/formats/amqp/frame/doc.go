// Package frame reads and writes the bytes of AMQP 0-9-1, as RabbitMQ has them: frames, the arguments
// of methods, field tables, and the properties of messages. It does no I/O and has no state.
//
//	frame    type (1) | channel (2) | size (4) | payload | 0xCE
//	method   class (2) | method (2) | arguments
//	header   class (2) | 0 (2) | size of the body (8) | flags (2) | the properties that the flags name
//
// What is read shares memory with the input, except strings and a [Table].
package frame
