// Package amqpdiff sends the same random AMQP methods, valid and not, to RabbitMQ and to Fanfold, and
// compares all that comes back: answers, deliveries with their properties, returns, confirms, and the
// code, text and method of each close.
//
// A sequence (random.go) uses two connections with two channels each. Both brokers get a step, and
// the next one follows when both have said the same and are quiet (run.go). The frames are written
// here (wire.go), because a client library refuses to send much of what is not valid.
//
// What is left to chance in RabbitMQ is kept out of the sequences: a channel has one consumer at a
// time, consumers have different priorities, and nothing depends on a clock. A difference counts only
// if it comes again in slower runs. Its sequence is then made as short as it can be (search.go). The
// differences that Fanfold has on purpose are in known.go.
package amqpdiff
