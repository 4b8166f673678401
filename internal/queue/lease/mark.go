package lease

import (
	"math/rand/v2"
	"strconv"

	"github.com/fanfold/fanfold/internal/queue/share"
)

// Mark is the high bits of a lease's number, and identifies the caller. Any leader can therefore report who holds a job
// without storing more state. It is for display only, and plays no part in validating receipts.
type Mark uint32

// OfHolder is the mark of all Holders.
const OfHolder Mark = 0

// randomBits is the number of random low bits in a 63-bit lease number. The remaining bits are the mark.
const randomBits = share.GatewayLeaseBits

// NewMark returns the mark for a hash of a caller.
func NewMark(hash uint64) Mark { return Mark(hash%(1<<(63-randomBits)-1) + 1) }

func (m Mark) String() string { return "caller-" + strconv.FormatUint(uint64(m), 36) }

func (m Mark) newLease() int64 { return int64(m)<<randomBits | rand.Int64N(1<<randomBits) }

// MarkOf returns the mark in the name that a lease has in its share partition.
func MarkOf(member string) (_ Mark, isLease bool) {
	number, isLease := share.LeaseNumber(member)
	return Mark(number &^ share.PushLease >> randomBits), isLease
}
