package replication

import (
	"encoding/binary"
	"time"

	"github.com/fanfold/fanfold/internal/raftextra"
	"github.com/fanfold/fanfold/replication/internal/codec"
)

// heartbeatInterval is the time between two heartbeats to a peer.
const heartbeatInterval = 100 * time.Millisecond

// heartbeat is what nodes send each other, and answer with, to show that they are alive:
//
//	flags        uint8    1: an answer; 2: the sender hears the receiver; the upper four bits:
//	                      the sender's raftextra.Fault, which releases before 0.8 ignore
//	sent         uint64   when the heartbeat was sent, by its sender's clock (nanoseconds), and
//	                      higher than in any before; an answer repeats it
//	suspicions   uint32   how often the sender has suspected the receiver
//
// The handshake of the connection says which process sent it.
type heartbeat struct {
	answer     bool
	hears      bool
	fault      raftextra.Fault
	sent       time.Duration
	suspicions uint32
}

const heartbeatBytes = 1 + 8 + 4

func (h heartbeat) encode() []byte {
	b := make([]byte, 1, heartbeatBytes)
	b[0] = byte(h.fault) << 4
	if h.answer {
		b[0] |= 1
	}
	if h.hears {
		b[0] |= 2
	}
	b = binary.BigEndian.AppendUint64(b, uint64(h.sent))
	return binary.BigEndian.AppendUint32(b, h.suspicions)
}

func decodeHeartbeat(b []byte) (heartbeat, error) {
	r := codec.NewReader(b)
	flags := r.Uint8()
	h := heartbeat{answer: flags&1 != 0, hears: flags&2 != 0, fault: raftextra.Fault(flags >> 4), sent: time.Duration(r.Uint64()), suspicions: r.Uint32()}
	return h, r.End()
}
