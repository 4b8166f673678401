package sharestate

import (
	"encoding/binary"
	"errors"

	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// The requests that a node sends to the machine on another node. Integers are big-endian.
//
//	save    2  uint8, leader epoch int32, session uint64, number uint64, whole state uint8,
//	           key, changes
//	delete  3  uint8, key
//	load a part  5  uint8, leader epoch int32, session uint64, first offset int64, key
//	summary      6  uint8, key
//
// Key and changes have the same format as in the topic (coordinator/stored), each after its length
// (uint32). The answer to "load a part" and "summary" is a uint8 that says whether the state is known,
// followed by the state and its leader epoch in the format of changes, with packed batches (a summary
// has none). Then come two int64: the number of finished records, and the offset of the next part or
// 0. The other answers are empty.
const (
	opSave    byte = 2
	opDelete  byte = 3
	opPart    byte = 5
	opSummary byte = 6
)

var errShort = errors.New("a request about the state of a share group ends early")

func appendSession(b []byte, epoch int32, session uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(b, uint32(epoch)), session)
}

// AppendSave encodes the arguments of [Machine.Save].
func AppendSave(b []byte, s share.Save) []byte {
	b = appendSession(append(b, opSave), s.Epoch, s.Session)
	b = binary.BigEndian.AppendUint64(b, s.Number)
	reset := byte(0)
	if s.Reset {
		reset = 1
	}
	return appendSized(appendKey(append(b, reset), s.Key), stateValue(s.Changes, 0).Append)
}

// AppendDelete encodes the arguments of [Machine.Delete].
func AppendDelete(b []byte, k share.Key) []byte { return appendKey(append(b, opDelete), k) }

// AppendPart encodes the arguments of [Machine.Load]. It asks for the part of the state that begins
// at the offset from.
func AppendPart(b []byte, k share.Key, epoch int32, session uint64, from int64) []byte {
	return appendKey(binary.BigEndian.AppendUint64(appendSession(append(b, opPart), epoch, session), uint64(from)), k)
}

// AppendSummary encodes the arguments of [Machine.Peek]. It asks for the state without its batches.
func AppendSummary(b []byte, k share.Key) []byte { return appendKey(append(b, opSummary), k) }

// Ask is a decoded request of another node. If Load, Delete and Peek are all false, it is a save.
type Ask struct {
	share.Save
	Load, Delete, Peek bool
	// From is the offset at which the part begins that a load returns to another node.
	From int64
}

// ParseAsk reads what the functions above have written.
func ParseAsk(b []byte) (a Ask, err error) {
	if len(b) == 0 {
		return a, errShort
	}
	op := b[0]
	b = b[1:]
	if op != opDelete && op != opSummary {
		if len(b) < 12 {
			return a, errShort
		}
		a.Epoch, a.Session, b = int32(binary.BigEndian.Uint32(b)), binary.BigEndian.Uint64(b[4:]), b[12:]
	}
	switch op {
	case opDelete:
		a.Delete = true
		a.Key, b, err = parseKey(b)
	case opSummary:
		a.Peek = true
		a.Key, b, err = parseKey(b)
	case opPart:
		if len(b) < 8 {
			return a, errShort
		}
		a.Load = true
		a.From = int64(binary.BigEndian.Uint64(b))
		a.Key, b, err = parseKey(b[8:])
	case opSave:
		if len(b) < 9 {
			return a, errShort
		}
		a.Number, a.Reset, b = binary.BigEndian.Uint64(b), b[8] != 0, b[9:]
		if a.Key, b, err = parseKey(b); err == nil {
			a.Changes, _, b, err = parseState(b)
		}
	default:
		return a, errors.New("a request about the state of a share group is not known here")
	}
	if err == nil && len(b) > 0 {
		err = errors.New("a request about the state of a share group goes on behind its end")
	}
	return a, err
}

// loadBytes is the approximate size of the batches in one answer to a load.
const loadBytes = 256 << 10

// AppendLoaded encodes the answer to a load or a peek.
func AppendLoaded(b []byte, l Loaded, ask *Ask) ([]byte, error) {
	known, v, next := byte(0), stateValue(share.State{}, l.Epoch), int64(0)
	if l.Known {
		known, v = 1, stateValue(l.State.Head(), l.Epoch)
		v.EpochsBehind = l.Epoch - l.State.Epoch
	}
	if l.Known && ask.Load {
		part := l.State.Part(ask.From, loadBytes)
		if err := l.State.Err(); err != nil {
			return nil, err
		}
		if v.Packed = share.Pack(nil, part); len(part) > 0 && part[len(part)-1].Last+1 < l.State.End() {
			next = part[len(part)-1].Last + 1
		}
	}
	b = appendSized(append(b, known), v.Append)
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(l.Finished)), uint64(next)), nil
}

// ParseLoaded reads what AppendLoaded has written, and adds it to a state. next is
// where the next part begins, or 0.
func ParseLoaded(b []byte, into *share.Stored) (l Loaded, next int64, err error) {
	if len(b) == 0 {
		return l, 0, errShort
	}
	s, v, rest, err := parseState(b[1:])
	if err != nil {
		return l, 0, err
	}
	if len(rest) != 16 {
		return l, 0, errShort
	}
	into.Apply(s)
	into.Epoch = v.LeaderEpoch - v.EpochsBehind
	l = Loaded{State: into, Known: b[0] != 0, Epoch: v.LeaderEpoch, Finished: int64(binary.BigEndian.Uint64(rest))}
	return l, int64(binary.BigEndian.Uint64(rest[8:])), nil
}

func appendKey(b []byte, k share.Key) []byte {
	return appendSized(b, stored.ShareStateKey{Group: k.Group, Topic: k.Topic, Partition: k.Partition}.Append)
}

func stateValue(s share.State, epoch int32) stored.ShareUpdateValue {
	v := stored.ShareUpdateValue{
		LeaderEpoch: epoch, StartOffset: s.Start, DeliveryComplete: -1, ShareLetters: toStoredProducer(s.Producer, s.NextDeadLetter),
	}
	if haveAttempts(s.Batches) {
		v.Packed = share.Pack(nil, s.Batches)
	} else {
		v.Batches = toStored(s.Batches)
	}
	return v
}

// appendSized appends content after its length.
func appendSized(b []byte, content func([]byte) []byte) []byte {
	at := len(b)
	b = content(append(b, 0, 0, 0, 0))
	binary.BigEndian.PutUint32(b[at:], uint32(len(b)-at-4))
	return b
}

func parseSized(b []byte) (content, rest []byte, err error) {
	if len(b) < 4 || uint64(binary.BigEndian.Uint32(b)) > uint64(len(b)-4) {
		return nil, nil, errShort
	}
	n := int(binary.BigEndian.Uint32(b))
	return b[4 : 4+n], b[4+n:], nil
}

func parseKey(b []byte) (k share.Key, rest []byte, err error) {
	content, rest, err := parseSized(b)
	if err != nil {
		return k, nil, err
	}
	s, err := stored.ParseShareStateKey(content)
	return share.Key{Group: s.Group, Topic: s.Topic, Partition: s.Partition}, rest, err
}

func parseState(b []byte) (s share.State, v stored.ShareUpdateValue, rest []byte, err error) {
	content, rest, err := parseSized(b)
	if err != nil {
		return s, v, nil, err
	}
	var batches []share.Batch
	v, err = stored.ParseShareUpdateWith(content, func(b *stored.ShareStateBatch) { batches = append(batches, fromStored(b)) })
	if err == nil {
		batches, err = share.Unpack(batches, v.Packed)
	}
	return stateOf(v.StartOffset, batches, &v.ShareLetters), v, rest, err
}
