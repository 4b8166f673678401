package record

import (
	"encoding/binary"
	"math"
)

// MaxGap is how many offsets one batch of AppendGap or AppendGapMarker can stand for.
const MaxGap = math.MaxInt32

// AppendGap appends a batch without records, which stands for 1 to MaxGap offsets from base on. A batch with records must
// follow it: kafka-go and KafkaJS do not get past an empty batch at the end of a log, or past two in a row.
func AppendGap(dst []byte, base, offsets int64) []byte {
	return AppendEmpty(dst, Header{
		BaseOffset: base, LastOffsetDelta: int32(offsets - 1), LeaderEpoch: -1, Magic: Magic,
		MaxTimestamp: -1, ProducerID: -1, ProducerEpoch: -1, BaseSequence: -1,
	})
}

// AppendGapMarker is AppendGap for any place in a log. The batch has a marker of no producer at its last offset, which
// every client treats as it treats the end of a transaction. timestamp is in milliseconds since 1970, or −1.
func AppendGapMarker(dst []byte, base, offsets, timestamp int64) []byte {
	start := len(dst)
	dst = append(dst, make([]byte, HeaderBytes)...)
	// It commits, because clients look for the transaction of a marker that aborts.
	marker := Record{OffsetDelta: int32(offsets - 1), Key: []byte{0, 0, 0, commitMarker}, Value: make([]byte, 6)}
	body := marker.appendBody(nil)
	dst = binary.AppendVarint(dst, int64(len(body)))
	dst = append(dst, body...)
	h := Header{
		BaseOffset: base, LastOffsetDelta: marker.OffsetDelta, LeaderEpoch: -1, Magic: Magic, Attributes: attrTransactional | attrControl,
		BaseTimestamp: timestamp, MaxTimestamp: timestamp, ProducerID: -1, ProducerEpoch: -1, BaseSequence: -1, Records: 1,
	}
	if err := sealBatch(dst[start:], h); err != nil {
		panic("record: " + err.Error()) // it is never too large
	}
	return dst
}

// ClearProducer makes the batch that fills b one of no producer and no transaction, and writes the new CRC. Check the
// old one first.
func ClearProducer(b []byte) {
	h := decodeHeader((*[HeaderBytes]byte)(b))
	if h.ProducerID == -1 && h.ProducerEpoch == -1 && h.BaseSequence == -1 && !h.IsTransactional() {
		return
	}
	binary.BigEndian.PutUint16(b[posAttributes:], uint16(h.Attributes&^attrTransactional))
	for i := posProducerID; i < posRecords; i++ {
		b[i] = 0xff // −1 in all three fields
	}
	setCRC(b)
}

// ValidateCopy is Validate for a batch that was stored in another cluster. It may be compacted, stamped by a
// broker, or a gap. It must have no producer, because that cluster's producer ids mean other producers here.
func ValidateCopy(b []byte) (Header, error) {
	h, err := Verify(b)
	switch {
	case err != nil:
		return h, err
	case h.ProducerID != -1 || h.IsTransactional() != h.IsControl():
		return h, invalid("a copied batch has no producer, and is no part of a transaction")
	case int64(h.Records) > int64(h.LastOffsetDelta)+1:
		return h, invalid("record count %d does not fit last offset delta %d", h.Records, h.LastOffsetDelta)
	case h.Records == 0 && len(b) > HeaderBytes:
		return h, invalid("a batch without records has %d bytes after its header", len(b)-HeaderBytes)
	case h.IsControl():
		if m, ok := ParseMarker(&h, b[HeaderBytes:]); !ok || !m.Commit {
			return h, invalid("a copied control batch is a marker that commits")
		}
	}
	return h, nil
}
