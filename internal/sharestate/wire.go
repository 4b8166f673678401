package sharestate

import (
	"encoding/binary"
	"errors"

	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/internal/share"
)

// What nodes ask of the machines of other nodes, big-endian:
//
//	load    1  uint8, leader epoch int32, session uint64, key
//	save    2  uint8, leader epoch int32, session uint64, number uint64, whole state uint8,
//	           key, changes
//	delete  3  uint8, key
//	peek    4  uint8, key
//
// Key and changes have the form that they have in the topic (coordinator/stored), each after
// its length (uint32). The answer to a load or a peek says whether something is known (uint8),
// and has the state and its leader epoch as changes. The other answers are empty.
const (
	opLoad byte = iota + 1
	opSave
	opDelete
	opPeek
)

var errShort = errors.New("a request about the state of a share group ends early")

// AppendLoad encodes the arguments of [Machine.Load].
func AppendLoad(b []byte, k share.Key, epoch int32, session uint64) []byte {
	return appendKey(appendSession(append(b, opLoad), epoch, session), k)
}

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
	return appendState(appendKey(append(b, reset), s.Key), s.Changes, 0)
}

// AppendDelete encodes the arguments of [Machine.Delete].
func AppendDelete(b []byte, k share.Key) []byte { return appendKey(append(b, opDelete), k) }

// AppendPeek encodes the arguments of [Machine.Peek].
func AppendPeek(b []byte, k share.Key) []byte { return appendKey(append(b, opPeek), k) }

// Ask is a request of another node. It is Save, or it asks to load, delete or look at the
// share partition in Key.
type Ask struct {
	share.Save
	Load, Delete, Peek bool
}

// ParseAsk reads what the functions above have written.
func ParseAsk(b []byte) (a Ask, err error) {
	if len(b) == 0 {
		return a, errShort
	}
	op := b[0]
	b = b[1:]
	if op != opDelete && op != opPeek {
		if len(b) < 12 {
			return a, errShort
		}
		a.Epoch, a.Session, b = int32(binary.BigEndian.Uint32(b)), binary.BigEndian.Uint64(b[4:]), b[12:]
	}
	switch op {
	case opLoad, opDelete, opPeek:
		a.Load, a.Delete, a.Peek = op == opLoad, op == opDelete, op == opPeek
		a.Key, b, err = parseKey(b)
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

// AppendLoaded encodes the answer of [Machine.Load].
func AppendLoaded(b []byte, l Loaded) []byte {
	known, s := byte(0), share.State{}
	if l.Known {
		known, s = 1, l.State.State()
	}
	return appendState(append(b, known), s, l.Epoch)
}

// ParseLoaded reads what AppendLoaded has written.
func ParseLoaded(b []byte) (l Loaded, err error) {
	if len(b) == 0 {
		return l, errShort
	}
	l.Known = b[0] != 0
	s, epoch, _, err := parseState(b[1:])
	l.State, l.Epoch = &share.Stored{}, epoch
	l.State.Apply(s)
	return l, err
}

func appendKey(b []byte, k share.Key) []byte {
	return appendSized(b, stored.ShareStateKey{Group: k.Group, Topic: k.Topic, Partition: k.Partition}.Append)
}

func appendState(b []byte, s share.State, epoch int32) []byte {
	v := stored.ShareUpdateValue{
		LeaderEpoch: epoch, StartOffset: s.Start, DeliveryComplete: -1, Batches: toStored(s.Batches),
		ShareLetters: storedLetters(s.Producer, s.NextLetter),
	}
	return appendSized(b, v.Append)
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

func parseState(b []byte) (s share.State, epoch int32, rest []byte, err error) {
	content, rest, err := parseSized(b)
	if err != nil {
		return s, 0, nil, err
	}
	var batches []share.Batch
	v, err := stored.ParseShareUpdateWith(content, func(b *stored.ShareStateBatch) { batches = append(batches, fromStored(b)) })
	return stateOf(v.StartOffset, batches, &v.ShareLetters), v.LeaderEpoch, rest, err
}
