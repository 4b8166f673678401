// Package route has what AMQP's clients declare: virtual hosts, exchanges, queues and bindings. It checks
// their arguments, gives them keys and values for the metadata's definitions, and finds the queues that a
// message reaches. It does no I/O.
//
// A [View] never changes. [View.With] returns the next one, and shares all that is the same.
//
// # Definitions
//
// The parts of a key are escaped as in the path of a URL. A value is the entries of a field table.
//
//	amqp/v/HOST                                     a virtual host other than "/"
//	amqp/x/HOST/NAME                                an exchange
//	amqp/q/HOST/NAME                                a queue
//	amqp/p/HOST/NAME, amqp/op/HOST/NAME             a policy, an operator policy
//	amqp/b/HOST/SOURCE/q|x/DESTINATION/KEY/HASH     a binding; the value is its arguments, and HASH is theirs
package route
