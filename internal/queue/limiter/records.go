package limiter

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/protocol/record"
)

// The records of the topic. Numbers are zigzag varints, hashes and sessions are big-endian, and a
// list or a name follows its length. A key begins with the kind and the group's name.
//
//	kind  rest of the key               value
//	1     topic id, partition, session  epoch, request, asked, linger, ends, list of (key, slots, starts)
//	2, 3  number                        time, list of (key, jobs)
//	4     topic id, number              time in seconds, list of (id, partition, offset, timestamp)
//
// The number of a record is that of the one before plus the length of its list. Later versions may add
// kinds, and fields at the end of a value.
const (
	kindHolding byte = iota + 1
	kindQueueStarts
	kindKeyStarts
	kindIDs
)

func appendInts(b []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		b = binary.AppendVarint(b, n)
	}
	return b
}

func appendHead(b []byte, kind byte, group string) []byte {
	return append(appendInts(append(b, kind), int64(len(group))), group...)
}

func appendHolder(b []byte, who Holder) []byte {
	return binary.BigEndian.AppendUint64(appendInts(append(b, who.Topic[:]...), int64(who.Partition)), who.Session)
}

func holderKey(group string, who Holder) []byte {
	return appendHolder(appendHead(nil, kindHolding, group), who)
}

func numberedKey(kind byte, group string, topic []byte, number int64) []byte {
	return appendInts(append(appendHead(nil, kind, group), topic...), number)
}

func appendHolding(b []byte, h *holding) []byte {
	b = appendInts(b, int64(h.epoch), h.number, h.asked, h.linger, h.ends, int64(len(h.permits)))
	for _, key := range slices.Sorted(maps.Keys(h.permits)) {
		b = appendInts(binary.BigEndian.AppendUint64(b, key), h.permits[key].slots, h.permits[key].starts)
	}
	return b
}

func appendStarts(b []byte, starts []start) []byte {
	b = appendInts(b, starts[0].at, int64(len(starts)))
	for _, s := range starts {
		b = appendInts(binary.BigEndian.AppendUint64(b, s.key), int64(s.jobs))
	}
	return b
}

func appendWinners(b []byte, claimed uint32, won []Claim) []byte {
	return appendClaims(appendInts(b, int64(claimed)), won)
}

func appendClaims(b []byte, claims []Claim) []byte {
	b = appendInts(b, int64(len(claims)))
	for i := range claims {
		c := &claims[i]
		b = appendInts(append(b, c.ID[:]...), int64(c.Partition), c.Offset, c.Time)
	}
	return b
}

type reader struct{ binread.Reader }

func read(b []byte) *reader { return &reader{binread.Reader{Rest: b}} }

// count reads the length of a list whose items have at least that many bytes.
func (r *reader) count(bytes int) int { return r.Bound(uint64(r.Varint()), bytes) }

func (r *reader) head() (kind byte, group string) { return r.Uint8(), string(r.Take(r.count(1))) }

func (r *reader) holder() Holder { return Holder{r.UUID(), int32(r.Varint()), r.Uint64()} }

func (r *reader) claims() []Claim {
	claims := make([]Claim, r.count(len(ID{})+3))
	for i := range claims {
		c := &claims[i]
		copy(c.ID[:], r.Take(len(c.ID)))
		c.Partition, c.Offset, c.Time = int32(r.Varint()), r.Varint(), r.Varint()
	}
	return claims
}

// Replay takes a committed record.
func (m *Machine) Replay(batch *record.Header, r *record.Record) error {
	if batch.IsControl() {
		return nil
	}
	key := read(r.Key)
	kind, name := key.head()
	g := m.group(name)
	defer m.forgetIfEmpty(g)
	switch kind {
	case kindHolding:
		return g.replayHolding(key, r.Value)
	case kindQueueStarts, kindKeyStarts:
		return g.starts[kind-kindQueueStarts].replayStarts(key, r.Value)
	case kindIDs:
		return g.replayIDs(key, r.Value)
	}
	return key.Err
}

// errorOf returns why a record cannot be read, or nil. A tombstone has no value to read.
func errorOf(key, value *reader, tombstone bool) error {
	if key.Err != nil || tombstone {
		return key.Err
	}
	return value.Err
}

func (g *group) replayHolding(key *reader, value []byte) error {
	who, v := key.holder(), read(value)
	h := &holding{int32(v.Varint()), v.Varint(), v.Varint(), v.Varint(), v.Varint(), map[uint64]permits{}}
	for range v.count(10) {
		of := v.Uint64()
		h.permits[of] = permits{v.Varint(), v.Varint()}
	}
	if err := errorOf(key, v, value == nil); err != nil {
		return err
	}
	g.set(who, h)
	return nil
}

func (w *window) replayStarts(key *reader, value []byte) error {
	number, v := key.Varint(), read(value)
	at, starts := v.Varint(), make([]start, v.count(9))
	for i := range starts {
		starts[i] = start{key: v.Uint64(), at: at, jobs: uint32(v.Varint())}
	}
	if err := errorOf(key, v, value == nil); err != nil {
		return err
	}
	w.replay(number, value == nil, w.gone)
	w.add(starts)
	return nil
}

func (g *group) replayIDs(key *reader, value []byte) error {
	topic, number, v := key.UUID(), key.Varint(), read(value)
	claimed, won := uint32(v.Varint()), v.claims()
	if err := errorOf(key, v, value == nil); err != nil {
		return err
	}
	s := g.idsOf(topic)
	if s.replay(number, value == nil, nil); s.len() == 0 {
		s.heads = nil
	}
	for i := range won {
		s.add(&won[i], claimed, i == 0)
	}
	if s.len() == 0 {
		delete(g.ids, topic)
	}
	return nil
}
