// Package amqp serves clients of RabbitMQ: AMQP 0-9-1 with RabbitMQ's extensions. docs/guides/amqp.md is its
// manual. It translates to calls of [queueapi.Service].
//
// A queue that can outlive its connection is a queue of Fanfold. Publishes reach it through its outbox
// (outbox.go), and this node's consumers through its feed (feed.go). An exclusive queue is in the memory
// of its connection's node (memory.go), within a budget (readers.go). Other nodes send to it (remote.go), or
// end it if they cannot (fence.go). Exchanges, bindings and what else is declared are definitions in
// the metadata (package route). So are policies, which reconfigure.go passes on to the configs of queues. A stream is a topic without a queue (streams.go). A delayed exchange has a queue of
// its own (delayed.go).
//
// Every node has a [Gateway], also if it has no listener, because dead letters are routed where their
// partition is led.
//
// # Goroutines
//
// A connection has a reader, which carries out all methods of its channels, one after the other. Other
// goroutines that want a channel closed interrupt it. A writer runs while there is something to write.
// One runs for each connection that is behind, and for each other node that has some. One watches for fences.
// An outbox has a goroutine while it has messages, and a feed while it has consumers or unacknowledged
// messages. One watches each connection that has room for unfinished messages. With a listener, one
// follows the metadata, one checks rights again, and one deletes what is not used any more.
// Each consumer of a stream has one, as has each consumer that waits for memory, and one deletes delay queues.
// A timer moves the output of a connection to the disk if its client does not read it (output_parking.go).
// One watches the leases (cut_off.go). [Gateway.Close] waits for all of them.
//
// # Locks
//
// The order is: the lock of a name, Gateway.mu, that of a feed or a queue in memory, conn.mu. Only the
// first is held while anything waits. That of an inbox comes before Gateway.mu.
package amqp
