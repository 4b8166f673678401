// Package register knows the workers of queues, of all protocols.
//
// Each node has the part that it sees itself: members that fetch from it, consumers of its AMQP gateway,
// and callers that have taken jobs there lately (register.go). A reader asks all nodes, and merges their
// reports (roll.go). So nothing is stored or sent while nobody asks, and a new leader has nothing to rebuild.
//
// A node that does not answer may still have workers. It counts as absent only after it must have told
// them to go elsewhere (presence.go).
//
// Each node also measures how long its workers wait for jobs (waits.go). Stall detection uses that.
//
// One lock guards a [Register], and nothing waits under it.
package register
