// Package broker connects Kafka's clients with the parts below. It listens, reads requests,
// calls their handlers and writes the answers. The handlers of groups and transactions call
// internal/coordinators, and those of share groups internal/queue. A [Server] builds both, on the
// node that [Server.Serve] gets; internal/node has the real one.
//
// # A connection
//
// A reader goroutine takes one frame after another from the socket. It knows a frame's key
// and version before it reads the body. They limit the size, and the bytes are first counted
// against the node's budget. The frame is then read into a pooled buffer. The batches of a
// Produce stay in that buffer until they are in the log.
//
// Each request becomes a call, in line for its answer:
//
//   - A Produce gives its batches to the partitions in the order read. The last partition to
//     finish completes the call.
//   - A Fetch is answered with what there is, or waits. Then it consists of watches on its
//     partitions and a timer.
//   - All other requests run one after another, on a goroutine that the connection has while
//     there is something to run.
//
// When a call is complete and its turn has come, whoever completed it writes the answer: the
// reader does so before it waits for more, a worker writes itself, and a partition's goroutine
// starts another one for it. Answers that are ready together are sent together. Stored records
// are sent with sendfile.
//
// # Who owns what
//
//   - The server's host owns all goroutines, and Close waits for them: one for each listener, one
//     for produces that time out, one reader for each connection, and writers and queues while
//     they have something to do.
//   - A frame belongs to its call. The frame of a Produce belongs to its partitions and its
//     answer together, and the last of them frees it.
//   - A call is finished once: by the writer, at the end of its connection, or by whoever
//     completes it if the connection ended before.
//
// # While leadership moves
//
// The groups say who leads (the node's Leader), not the metadata. If an answer to a Produce could
// not name the leader, it is held for a moment (leaderWaits). Requests also wait until a new
// leader serves. What a leader knows may be outdated. Answers for which that matters wait until
// a majority has confirmed the leader (Host.ConfirmLeading).
//
// # Locks
//
// Server.mu is taken before conn.mu. A partition may hold its locks when it calls a sink or a
// waiter, so no method of a partition is called under conn.mu. A fetch session's lock is taken
// before the cache's.
package broker
