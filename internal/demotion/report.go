package demotion

import (
	"encoding/binary"
	"errors"
	"time"
)

// Report is what a node tells all others about itself, about once a second. Its numbers are big-endian, and its durations
// are uint32 in milliseconds. A reader ignores whatever follows the links.
//
//	flags           uint8    1: Stopping; 2: RefusesClients; 4: Backlog; 8: SendsMuch; 16: ReceivesMuch
//	index, access   uint64 × 2
//	sync, stall     duration × 2
//	links           uint16, and then for each: node int32, round trip, transfer
type Report struct {
	// Stopping says that the node is being shut down, so that its absence is no outage.
	Stopping bool
	// RefusesClients says that the node is out of service because its users are stale or its certificate has expired.
	RefusesClients bool
	// Backlog says that entries wait for one of the node's links. The nodes then measure Link.Transfer.
	Backlog bool
	// SendsMuch and ReceivesMuch say that the node's traffic in that direction is at least MuchTraffic.
	SendsMuch, ReceivesMuch bool

	// Index is that of the node's metadata, and Access is a checksum of the users, ACLs and keys in it.
	Index, Access uint64

	// Sync is how long the node's disk takes to write and sync one block.
	Sync time.Duration
	// Stall is how late the node's process wakes up.
	Stall time.Duration
	Links map[int32]Link // by peer
}

// Link is what a node has measured on its way to a peer.
type Link struct {
	RoundTrip time.Duration // of a small request
	Transfer  time.Duration // of TransferBytes, beside the other traffic; 0: it is not measured
}

// TransferBytes is the size of the test transfer.
const TransferBytes = 1 << 20

const (
	reportHeadBytes = 1 + 8 + 8 + 4 + 4 + 2
	linkBytes       = 4 + 4 + 4
)

// flags returns the fields in the order of their bits.
func (r *Report) flags() []*bool {
	return []*bool{&r.Stopping, &r.RefusesClients, &r.Backlog, &r.SendsMuch, &r.ReceivesMuch}
}

// Encode returns the report's bytes.
func (r *Report) Encode() []byte {
	b := make([]byte, 1, reportHeadBytes+len(r.Links)*linkBytes)
	for bit, isSet := range r.flags() {
		if *isSet {
			b[0] |= 1 << bit
		}
	}
	b = binary.BigEndian.AppendUint64(b, r.Index)
	b = binary.BigEndian.AppendUint64(b, r.Access)
	b = appendMillis(b, r.Sync)
	b = appendMillis(b, r.Stall)
	b = binary.BigEndian.AppendUint16(b, uint16(len(r.Links)))
	for node, link := range r.Links {
		b = binary.BigEndian.AppendUint32(b, uint32(node))
		b = appendMillis(b, link.RoundTrip)
		b = appendMillis(b, link.Transfer)
	}
	return b
}

func appendMillis(b []byte, d time.Duration) []byte {
	return binary.BigEndian.AppendUint32(b, uint32(d.Milliseconds()))
}

func millisAt(b []byte) time.Duration {
	return time.Duration(binary.BigEndian.Uint32(b)) * time.Millisecond
}

var errShortReport = errors.New("the report is cut short")

// DecodeReport reads what Encode has written.
func DecodeReport(b []byte) (*Report, error) {
	if len(b) < reportHeadBytes {
		return nil, errShortReport
	}
	r := &Report{Index: binary.BigEndian.Uint64(b[1:]), Access: binary.BigEndian.Uint64(b[9:]), Sync: millisAt(b[17:]), Stall: millisAt(b[21:])}
	for bit, isSet := range r.flags() {
		*isSet = b[0]&(1<<bit) != 0
	}
	count := int(binary.BigEndian.Uint16(b[25:]))
	b = b[reportHeadBytes:]
	if len(b) < count*linkBytes {
		return nil, errShortReport
	}
	r.Links = make(map[int32]Link, count)
	for range count {
		r.Links[int32(binary.BigEndian.Uint32(b))] = Link{RoundTrip: millisAt(b[4:]), Transfer: millisAt(b[8:])}
		b = b[linkBytes:]
	}
	return r, nil
}
