// Package amqp has only tests. They start a whole server, and call it by AMQP. They are apart from those
// of the other gateways, because the race detector repeats them in the full run.
//
// Run them with `FANFOLD_TIER=ci go test -tags ci`.
package amqp
