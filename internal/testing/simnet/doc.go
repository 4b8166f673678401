// Package simnet is a network in memory for tests under testing/synctest: hosts
// with listeners and connections (net.Listener, net.Conn) whose bytes take a
// virtual while to arrive, over links that can be made slow, be cut in one
// direction or both, and lose what was on its way.
//
// It behaves like TCP in everything that programs notice:
//
//   - A connection's bytes arrive in order, in pieces of any size; those of
//     different connections overtake each other.
//   - While a link is blocked, nothing arrives over it. What is sent meanwhile fills a window,
//     and then the writer waits. When the link is open again, everything arrives, as after a
//     retransmission.
//   - A connection that is cut ends with syscall.ECONNRESET on both sides, with
//     any part of what was on its way delivered.
//   - A stopped host ends its connections, and refuses new ones with syscall.ECONNREFUSED. A host
//     without power does not answer, and its peers wait until it is up again.
//   - What was sent over a connection can be sent again over a new one, as a
//     middlebox or an attacker may do.
//
// All waiting uses sync.Cond, channels and timers, so that it counts as waiting in a bubble. The
// package only starts goroutines for timers, and to replay streams. Network.Close waits for the
// latter.
//
// Lock order: Network.mu, conn.mu, half.mu.
package simnet
