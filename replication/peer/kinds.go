package peer

import "strconv"

// Lane is one of the connections to a peer. Frames on one lane do not wait for those on
// another.
type Lane uint8

// The lanes between two nodes, with their numbers on the wire.
const (
	Urgent  Lane = iota // small and soon: heartbeats, votes, elections, metadata
	Bulk                // replication of entries
	Catchup             // whole segments, for replicas far behind

	lanes = int(Catchup) + 1

	// single is the lane of a connection for a single request, which CallAddress makes.
	single Lane = Lane(lanes)

	// tunnel is the lane of a connection that carries another connection, and no frames of its own.
	tunnel = single + 1
)

var laneNames = [...]string{"urgent", "bulk", "catchup", "single", "tunnel"}

// String is the lane's name in metrics and log lines.
func (l Lane) String() string {
	if int(l) < len(laneNames) {
		return laneNames[l]
	}
	return "lane " + strconv.Itoa(int(l))
}

// Kind says what a frame asks for. The numbers are part of the wire format, and a number is
// never used for another kind. A node refuses requests of unknown kinds, and ignores such
// notices.
type Kind uint8

// The kinds of frames. Whoever handles a kind defines its payload.
const (
	control Kind = 0 // used by this package: is the connection alive?

	Append     Kind = 1  // Raft: append entries
	Vote       Kind = 2  // Raft: a candidate asks for a vote
	PreVote    Kind = 3  // Raft: would the receiver give its vote?
	TimeoutNow Kind = 4  // Raft: stand for election now
	Heartbeat  Kind = 5  // the process runs; and whom it suspects
	CommitNews Kind = 6  // commit indexes of groups that the sender leads
	Survey     Kind = 7  // states of groups' logs whose leader is suspected
	Resign     Kind = 8  // the sender gives up leading groups
	Leaders    Kind = 9  // who leads which groups
	Install    Kind = 10 // Raft: the receiver is too far behind for entries
	Manifest   Kind = 11 // what a replica's log consists of
	Segment    Kind = 12 // a part of a segment
	Discover   Kind = 13 // forming: which cluster and node is there
	Join       Kind = 14 // forming: become a member
	Propose    Kind = 15 // a metadata command for the metadata's leader
	Elect      Kind = 16 // hand leadership of a group over
	Status     Kind = 17 // state of a group, as its leader sees it
	Doubt      Kind = 18 // the log of a group that the receiver has sent is damaged or unreadable
	Room       Kind = 19 // free space of the disk, and the size of replicas
	Contact    Kind = 20 // Raft: heartbeats of many groups
	Backlog    Kind = 21 // what partitions have from offsets on
	Ask        Kind = 22 // request of one node's server to another's: states of share groups and the like
	Start      Kind = 23 // newest start of the sender's data directory
	Demand     Kind = 24 // what lets a replica fetch segments faster than its limit
	Allowance  Kind = 25 // how many bytes of entries the receiver's limit lets the sender copy to it
	Report     Kind = 26 // what the sender has measured of its disk and its links
	Probe      Kind = 27 // nothing; the sender times the response
)

var kindNames = [...]string{
	"control", "append", "vote", "pre-vote", "timeout-now", "heartbeat", "commit news", "survey", "resign",
	"leaders", "install", "manifest", "segment", "discover", "join", "propose", "elect", "status", "doubt", "room", "contact", "backlog", "ask", "start",
	"demand", "allowance", "report", "probe",
}

// String is the kind's name in messages.
func (k Kind) String() string {
	if int(k) < len(kindNames) {
		return kindNames[k]
	}
	return "kind " + strconv.Itoa(int(k))
}

// open reports whether a node that is not admitted may send this kind. Such nodes have no
// cluster yet, and use a connection for each request.
func (k Kind) open() bool { return k == Discover || k == Join }
