package queuebench

import (
	"encoding/binary"
	"hash/crc32"
	"time"
)

// MinJobBytes is the size of what a job's value begins with. Noise follows.
//
//	| CRC-32 of the rest: 4 | number: 8 | due, in nanoseconds: 8 |
const MinJobBytes = 20

type job struct {
	number int64
	due    time.Duration // since the run began
}

// stamp writes the job over the beginning of a value.
func (j job) stamp(value []byte) {
	binary.BigEndian.PutUint64(value[4:], uint64(j.number))
	binary.BigEndian.PutUint64(value[12:], uint64(j.due))
	binary.BigEndian.PutUint32(value, crc32.ChecksumIEEE(value[4:]))
}

func jobOf(value []byte) (_ job, intact bool) {
	if len(value) < MinJobBytes || binary.BigEndian.Uint32(value) != crc32.ChecksumIEEE(value[4:]) {
		return job{}, false
	}
	return job{
		number: int64(binary.BigEndian.Uint64(value[4:])),
		due:    time.Duration(binary.BigEndian.Uint64(value[12:])),
	}, true
}
