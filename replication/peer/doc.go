// Package peer connects the nodes of a cluster. It carries requests with answers, and notices
// without, over TCP connections that it makes again when they break.
//
// A node dials every other node once for each lane. It sends its own requests and notices over
// these connections, and the answers come back on them. So two nodes have two connections for
// each lane, one for the requests of each. Because of the lanes, small and urgent frames do not
// wait behind large ones.
//
// With Config.Relay, a node whose link to a peer is broken makes these connections through a third
// node (tunnel.go), until the link works again (route.go). Callers only see that the peer was
// connected again.
//
// # Handshake
//
// Three messages, each at most 4 KiB. Nothing else is read before them:
//
//	dialer                     acceptor
//	hello            →
//	                 ←         hello with a nonce, or a refusal
//	confirm(nonce)   →
//
//	0   magic "FNFP"
//	4   type             uint8    1 hello, 2 refusal, 3 confirm, 4 open a tunnel
//	5   zero             uint8
//	6   lowest format    uint16   of what the sender speaks
//	8   highest format   uint16
//	10  length           uint16   of the fields
//	12  CRC-32C          uint32   of bytes 0 to 11 and the fields
//	16  fields           each: tag uint16, length uint16, value
//
// Unknown tags are ignored. Because of the nonce, a recorded stream is useless: none of it is
// taken for a frame, and it replaces no connection. If the name of a capability begins with !,
// the other side must have it. So a later version can demand encryption or authentication, and
// old nodes refuse with a text. docs/internals/peer-protocol.md says what the tags mean.
//
// # Frames
//
//	0   length           uint32   of the payload
//	4   head             uint32   so many of its bytes are covered by the checksum at 20
//	8   request id       uint64   0: a notice
//	16  kind             uint8
//	17  type             uint8    1 request, 2 answer, 3 refusal, 4 notice
//	18  flags            uint16   1: a status byte follows the payload
//	20  CRC-32C          uint32   of the payload's head
//	24  CRC-32C          uint32   of bytes 0 to 23
//	28  payload
//	    status           uint8    0 whole; 1 the sender could not read its file
//
// Integers are big-endian. After the head, a payload can have parts of files. The kernel sends
// them (sendfile), and their content has checksums of its own. If a file cannot be read to the
// end, zeros fill the frame, and its status says so. So one bad sector ends one request, and not
// the connection that all groups share.
//
// # Invariants
//
//   - After ErrNotConnected, ErrQueueFull and ErrTooLarge it is certain that nothing was sent.
//   - Frames of one node on one lane are handled one after the other, in the order in which
//     they were sent. Some may be lost when a connection breaks, but the order stays.
//   - After a frame of a node's process was handled, no frame of an earlier process of that
//     node is.
//   - Bytes that cannot be parsed end their connection, and have no other effect.
//   - A peer that is not admitted costs at most 4 KiB and a goroutine for 10 s, and there are at
//     most 128 of them. On a connection for a single request it may send 64 KiB.
//   - log.Range files are released exactly once, whatever becomes of the frame.
//   - Dead connections do not stay. If an urgent connection is silent for 3 s in spite of pings,
//     all connections with that peer are closed.
//
// # Goroutines
//
//   - One accepts connections, and one checks all connections (keepalive.go).
//   - Each lane of each peer has one (link.run). It waits for the reader and the writer of its
//     connection.
//   - Each accepted connection has one (meet). It is the reader, and waits for the writer.
//   - With Config.Relay each peer has one (keepRoute), and each relayed tunnel has two.
//
// Close waits for all of them. CallAddress waits for its own before it returns.
//
// Handlers run on the reader's goroutine. Callbacks of requests run there too, or within
// Request. Up and Down run on the goroutines of the links.
//
// Lock order: node.callbacks, Mesh.mu, conn.mu. The last two are not held while a callback runs
// or while a socket is used.
package peer
