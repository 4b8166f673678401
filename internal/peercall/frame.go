package peercall

import (
	"bytes"
	"encoding/binary"

	"github.com/fanfold/fanfold/coordinator/stored"
)

// frame is a request on the wire. Its fields have the names of docs/internals/peer-protocol.md.
type frame struct {
	key                    Key
	offset, number, millis int64
	body                   []byte
}

// leaderHead is the bytes before the key: the call, three numbers, and then the key's own head.
// That is the one of a DeleteState request, whose encoder wrote it in the first release.
const leaderHead = 1 + 3*8 + 1 + 4

func (f frame) encode(c Call) []byte {
	key := stored.ShareStateKey{Group: f.key.Group, Topic: f.key.Topic, Partition: f.key.Partition}.Append(nil)
	b := append(make([]byte, 0, leaderHead+len(key)+len(f.body)), byte(c))
	for _, n := range [...]int64{f.offset, f.number, f.millis} {
		b = binary.BigEndian.AppendUint64(b, uint64(n))
	}
	b = append(binary.BigEndian.AppendUint32(append(b, byte(DeleteState)), uint32(len(key))), key...)
	return append(b, f.body...)
}

// hasBody has the calls whose requests may go on after the key.
var hasBody = [256]bool{Take: true, Settle: true, Publish: true, Hold: true, Jobs: true, ChangeJob: true, WouldRemove: true, RestoreHistories: true, MirrorOp: true, RetryNow: true, FindResult: true, EndedJobs: true}

// parseFrame reads a request of the call c. The result shares the memory of b.
func parseFrame(c Call, b []byte) (frame, error) {
	if len(b) < leaderHead || Call(b[25]) != DeleteState {
		return frame{}, ErrMalformed
	}
	end, size := leaderHead+int64(binary.BigEndian.Uint32(b[26:])), int64(len(b))
	if end > size || end < size && !hasBody[c] {
		return frame{}, ErrMalformed
	}
	k, err := stored.ParseShareStateKey(b[leaderHead:end])
	number := func(at int) int64 { return int64(binary.BigEndian.Uint64(b[at:])) }
	return frame{Key{k.Group, k.Topic, k.Partition}, number(1), number(9), number(17), b[end:]}, err
}

func encodeAnswer(number int64, body []byte) []byte {
	return append(binary.BigEndian.AppendUint64(make([]byte, 0, 8+len(body)), uint64(number)), body...)
}

// parseAnswer copies the body, because the bytes of a Reply are only lent.
func parseAnswer(b []byte) (number int64, body []byte, err error) {
	if len(b) < 8 {
		return 0, nil, ErrMalformed
	}
	return int64(binary.BigEndian.Uint64(b)), bytes.Clone(b[8:]), nil
}
