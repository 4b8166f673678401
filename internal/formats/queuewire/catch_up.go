package queuewire

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// tagCatchUp is a tag of a replica in a DescribeQuorum response: three int64. Only a partition's
// leader sets it, and only for a replica that is catching up.
const tagCatchUp = 10000

// SetCatchUp says how many bytes a replica lacks, how many it copies a second, and by how many a
// second it gains on its leader.
func SetCatchUp(replica *kmsg.Tags, bytes, rate, gain int64) {
	var value []byte
	for _, n := range [...]int64{bytes, rate, gain} {
		value = binary.BigEndian.AppendUint64(value, uint64(n))
	}
	replica.Set(tagCatchUp, value)
}

// CatchUpOf reads what SetCatchUp has set.
func CatchUpOf(replica *kmsg.Tags) (bytes, rate, gain int64, ok bool) {
	value := TagValue(replica, tagCatchUp)
	if len(value) < 3*8 {
		return 0, 0, 0, false
	}
	number := func(i int) int64 { return int64(binary.BigEndian.Uint64(value[8*i:])) }
	return number(0), number(1), number(2), true
}
