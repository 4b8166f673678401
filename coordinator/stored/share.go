package stored

import (
	"iter"
	"slices"
)

// The types of keys of __share_group_state.
const (
	typeShareSnapshot = 0
	typeShareUpdate   = 1
)

// ShareStateKey is the key of a [ShareSnapshotValue] or, with Update, of a
// [ShareUpdateValue].
type ShareStateKey struct {
	Group     string
	Topic     [16]byte
	Partition int32
	Update    bool
}

// Append appends the key's bytes to dst.
func (k ShareStateKey) Append(dst []byte) []byte {
	keyType := int16(typeShareSnapshot)
	if k.Update {
		keyType = typeShareUpdate
	}
	w := startKey(dst, keyType)
	w.string(k.Group)
	w.uuid(k.Topic)
	w.int32(k.Partition)
	return w.buf
}

// ParseShareStateKey reads a key of __share_group_state. Errors are *UnknownTypeError
// and *Error.
func ParseShareStateKey(key []byte) (ShareStateKey, error) {
	r := &reader{record: "ShareState key", size: len(key), buf: key}
	keyType := r.int16("type")
	if r.err == nil && keyType != typeShareSnapshot && keyType != typeShareUpdate {
		return ShareStateKey{}, &UnknownTypeError{keyType}
	}
	k := ShareStateKey{r.string("group"), r.uuid("topicId"), r.int32("partition"), keyType == typeShareUpdate}
	if err := r.end(); err != nil {
		return ShareStateKey{}, err
	}
	return k, nil
}

// ShareSnapshotValue is the whole state of a share group for one partition.
type ShareSnapshotValue struct {
	SnapshotEpoch int32 // counts the snapshots of the partition
	StateEpoch    int32 // counts how often the state began anew
	LeaderEpoch   int32 // of the partition's leader that wrote it
	StartOffset   int64
	CreateMillis  int64 // when the first snapshot was written
	WriteMillis   int64
	// DeliveryComplete counts the finished records from StartOffset on; -1: not known.
	DeliveryComplete int32
	Batches          []ShareStateBatch
	ShareLetters
	ShareExtension
}

// ShareUpdateValue is what has changed since the snapshot of the same epoch, or since
// the update before.
type ShareUpdateValue struct {
	SnapshotEpoch    int32
	LeaderEpoch      int32
	StartOffset      int64 // -1: as before
	DeliveryComplete int32 // as in ShareSnapshotValue
	Batches          []ShareStateBatch
	ShareLetters
	ShareExtension
}

// ShareExtension is Fanfold's own. Records from release 0.2 lack it.
type ShareExtension struct {
	// EpochsBehind is LeaderEpoch less the epoch of the leader that has changed the state last. It is
	// not 0 after a new leader has only loaded the state.
	EpochsBehind int32
	Part         SharePart
	// Packed has more batches, in the form that docs/internals/format.md describes. After parsing, it is a
	// part of the value's bytes.
	Packed []byte
}

// SharePart says what a record has to do with the snapshot of a large state. Such a snapshot is a
// snapshot record without batches, and updates that together have all of them. Ordinary updates may
// come in between.
type SharePart int8

// The parts.
const (
	ShareWhole     SharePart = iota // nothing: it is an ordinary snapshot or update
	ShareFirstPart                  // the snapshot record; the earlier state still holds
	ShareNextPart
	ShareLastPart // after it, the records before the first part are not needed
)

// ShareLetters is Fanfold's own. It says which producer writes dead letters, where to, and
// which number the next one gets.
type ShareLetters struct {
	Producer   int64 // 0: nobody yet
	NextLetter int64 // 0: not known
	Topic      [16]byte
	Partition  int32
	From       int64 // no unconfirmed dead letter is below this offset
}

// ShareStateBatch is the state of neighbouring records.
type ShareStateBatch struct {
	First, Last   int64
	State         int8 // 0 available, 2 acknowledged, 3 archiving, 4 archived
	DeliveryCount int16

	// What follows is Fanfold's own.

	NotBeforeMillis int64 // when available records may be delivered; 0: at once
	Letter          int64 // archiving: the number of First's dead letter; 0: none
	Cause           int8  // why the records were given up
	Reason          string
	Owner           string // who has records that are stored as available, until NotBeforeMillis
	Transaction     ShareTransaction

	// Records from release 0.4 or earlier lack these.

	RanMillis     int64 // for how long Owner has worked on the records; negative: it has not begun; 0: not known
	Stop          int8  // 1: Owner has worked for too long; 2: the records are cancelled
	Interruptions int8  // the part of DeliveryCount that does not count for the delivery limit
}

// ShareTransaction is the transaction in which records are acknowledged.
type ShareTransaction struct {
	ID       string // empty: none
	Producer int64
	Epoch    int16
}

// shareBatchMinBytes is the least that a batch takes.
const shareBatchMinBytes = 8 + 8 + 1 + 2 + 1

// What a snapshot and each of its batches take, if they have nothing that is rare.
const (
	usualShareSnapshot = 128
	usualShareBatch    = shareBatchMinBytes + 2 + 1 + 8 // for a later time
)

// Tags of what is Fanfold's own. Kafka's are counted from 0 on.
const (
	tagShareComplete      = 0
	tagShareProducer      = 10000
	tagShareLetter        = 10001
	tagSharePlace         = 10002 // of the dead letters: topic id, partition, offset
	tagShareBehind        = 10003
	tagSharePart          = 10004
	tagSharePacked        = 10005
	tagShareNotBefore     = 10000
	tagShareCause         = 10002
	tagShareReason        = 10003
	tagShareOwner         = 10004
	tagShareIn            = 10005 // a transaction: its id, and the producer's id and epoch
	tagShareRan           = 10006
	tagShareStop          = 10007
	tagShareInterruptions = 10008
)

// Append appends the value's bytes to dst.
func (v ShareSnapshotValue) Append(dst []byte) []byte {
	return v.AppendWith(dst, len(v.Batches), slices.Values(v.Batches))
}

// AppendWith is Append with that many other batches instead of Batches. There may be too many
// to have them in memory once more.
func (v ShareSnapshotValue) AppendWith(dst []byte, n int, batches iter.Seq[ShareStateBatch]) []byte {
	w := startValue(slices.Grow(dst, usualShareSnapshot+n*usualShareBatch), 0, true)
	w.int32(v.SnapshotEpoch)
	w.int32(v.StateEpoch)
	w.int32(v.LeaderEpoch)
	w.int64(v.StartOffset)
	w.int64(v.CreateMillis)
	w.int64(v.WriteMillis)
	w.shareBatches(n, batches)
	w.shareTags(v.DeliveryComplete, v.ShareLetters, v.ShareExtension)
	return w.buf
}

// Append appends the value's bytes to dst.
func (v ShareUpdateValue) Append(dst []byte) []byte {
	w := startValue(dst, 0, true)
	w.int32(v.SnapshotEpoch)
	w.int32(v.LeaderEpoch)
	w.int64(v.StartOffset)
	w.shareBatches(len(v.Batches), slices.Values(v.Batches))
	w.shareTags(v.DeliveryComplete, v.ShareLetters, v.ShareExtension)
	return w.buf
}

func (w *writer) shareBatches(n int, batches iter.Seq[ShareStateBatch]) {
	w.length(n)
	for b := range batches {
		w.int64(b.First)
		w.int64(b.Last)
		w.int8(b.State)
		w.int16(b.DeliveryCount)
		w.tagged(
			taggedInt64(tagShareNotBefore, b.NotBeforeMillis),
			taggedInt64(tagShareLetter, b.Letter),
			taggedInt8(tagShareCause, b.Cause),
			taggedString(tagShareReason, b.Reason),
			taggedString(tagShareOwner, b.Owner),
			b.Transaction.tagged(),
			taggedInt64(tagShareRan, b.RanMillis),
			taggedInt8(tagShareStop, b.Stop),
			taggedInt8(tagShareInterruptions, b.Interruptions),
		)
	}
}

func (w *writer) shareTags(complete int32, letters ShareLetters, ext ShareExtension) {
	done := tagged{tag: tagShareComplete}
	if complete != -1 {
		done.put = func(w *writer) { w.int32(complete) }
		done.size = 4
	}
	var behind, packed tagged
	if ext.EpochsBehind != 0 {
		behind = tagged{tagShareBehind, 4, func(w *writer) { w.int32(ext.EpochsBehind) }}
	}
	if n := len(ext.Packed); n > 0 {
		packed = tagged{tagSharePacked, uvarintBytes(n+1) + n, func(w *writer) { w.bytes(ext.Packed) }}
	}
	w.tagged(done, taggedInt64(tagShareProducer, letters.Producer), taggedInt64(tagShareLetter, letters.NextLetter), letters.place(),
		behind, taggedInt8(tagSharePart, int8(ext.Part)), packed)
}

func (t *ShareTransaction) tagged() tagged {
	if t.ID == "" {
		return tagged{}
	}
	return tagged{tagShareIn, uvarintBytes(len(t.ID)+1) + len(t.ID) + 8 + 2, func(w *writer) {
		w.string(t.ID)
		w.int64(t.Producer)
		w.int16(t.Epoch)
	}}
}

func (l *ShareLetters) place() tagged {
	if l.Topic == ([16]byte{}) {
		return tagged{}
	}
	return tagged{tagSharePlace, 16 + 4 + 8, func(w *writer) {
		w.uuid(l.Topic)
		w.int32(l.Partition)
		w.int64(l.From)
	}}
}

// tagged is a tagged field; one without put has its default value and is not written.
type tagged struct {
	tag, size int
	put       func(w *writer)
}

func taggedInt64(tag int, n int64) tagged {
	if n == 0 {
		return tagged{}
	}
	return tagged{tag, 8, func(w *writer) { w.int64(n) }}
}

func taggedInt8(tag int, n int8) tagged {
	if n == 0 {
		return tagged{}
	}
	return tagged{tag, 1, func(w *writer) { w.int8(n) }}
}

func taggedString(tag int, s string) tagged {
	if s == "" {
		return tagged{}
	}
	return tagged{tag, uvarintBytes(len(s)+1) + len(s), func(w *writer) { w.string(s) }}
}

// tagged ends a struct with tagged fields, in the order of their tags.
func (w *writer) tagged(fields ...tagged) {
	n := 0
	for _, f := range fields {
		if f.put != nil {
			n++
		}
	}
	w.uvarint(n)
	for _, f := range fields {
		if f.put != nil {
			w.uvarint(f.tag)
			w.uvarint(f.size)
			f.put(w)
		}
	}
}

// ParseShareSnapshotValue reads version 0. An error is an *Error.
func ParseShareSnapshotValue(value []byte) (ShareSnapshotValue, error) {
	batches := []ShareStateBatch{}
	v, err := ParseShareSnapshotWith(value, func(b *ShareStateBatch) { batches = append(batches, *b) })
	if err == nil {
		v.Batches = batches
	}
	return v, err
}

// ParseShareSnapshotWith is ParseShareSnapshotValue, but hands the batches over one by one.
// There may be too many to have them in memory once more. After an error, what was handed over
// does not count.
func ParseShareSnapshotWith(value []byte, each func(*ShareStateBatch)) (ShareSnapshotValue, error) {
	r, _ := openValue("ShareSnapshot", value, 0, 0)
	v := ShareSnapshotValue{
		SnapshotEpoch: r.int32("snapshotEpoch"), StateEpoch: r.int32("stateEpoch"), LeaderEpoch: r.int32("leaderEpoch"),
		StartOffset: r.int64("startOffset"), CreateMillis: r.int64("createTimestamp"), WriteMillis: r.int64("writeTimestamp"),
	}
	r.shareBatches(each)
	v.DeliveryComplete, v.ShareLetters, v.ShareExtension = r.shareTags()
	if err := r.end(); err != nil {
		return ShareSnapshotValue{}, err
	}
	return v, nil
}

// ParseShareUpdateValue reads version 0. An error is an *Error.
func ParseShareUpdateValue(value []byte) (ShareUpdateValue, error) {
	batches := []ShareStateBatch{}
	v, err := ParseShareUpdateWith(value, func(b *ShareStateBatch) { batches = append(batches, *b) })
	if err == nil {
		v.Batches = batches
	}
	return v, err
}

// ParseShareUpdateWith is to ParseShareUpdateValue what ParseShareSnapshotWith is to
// ParseShareSnapshotValue.
func ParseShareUpdateWith(value []byte, each func(*ShareStateBatch)) (ShareUpdateValue, error) {
	r, _ := openValue("ShareUpdate", value, 0, 0)
	v := ShareUpdateValue{SnapshotEpoch: r.int32("snapshotEpoch"), LeaderEpoch: r.int32("leaderEpoch"), StartOffset: r.int64("startOffset")}
	r.shareBatches(each)
	v.DeliveryComplete, v.ShareLetters, v.ShareExtension = r.shareTags()
	if err := r.end(); err != nil {
		return ShareUpdateValue{}, err
	}
	return v, nil
}

func (r *reader) shareBatches(each func(*ShareStateBatch)) {
	n := r.count("stateBatches", shareBatchMinBytes)
	var b ShareStateBatch
	ownFields := func(tag uint32) bool { return r.shareBatchField(tag, &b) }
	for range n {
		b = ShareStateBatch{First: r.int64("firstOffset"), Last: r.int64("lastOffset"), State: r.int8("deliveryState"), DeliveryCount: r.int16("deliveryCount")}
		r.tags(ownFields)
		if r.err != nil {
			return
		}
		each(&b)
	}
}

// shareBatchField reads a field that is Fanfold's own.
func (r *reader) shareBatchField(tag uint32, b *ShareStateBatch) bool {
	switch tag {
	case tagShareNotBefore:
		b.NotBeforeMillis = r.int64("notBefore")
	case tagShareLetter:
		b.Letter = r.int64("letter")
	case tagShareCause:
		b.Cause = r.int8("cause")
	case tagShareReason:
		b.Reason = r.string("reason")
	case tagShareOwner:
		b.Owner = r.string("owner")
	case tagShareIn:
		b.Transaction = ShareTransaction{r.string("transactionalId"), r.int64("producerId"), r.int16("producerEpoch")}
	case tagShareRan:
		b.RanMillis = r.int64("ran")
	case tagShareStop:
		b.Stop = r.int8("stop")
	case tagShareInterruptions:
		b.Interruptions = r.int8("interruptions")
	default:
		return false
	}
	return true
}

func (r *reader) shareTags() (complete int32, letters ShareLetters, ext ShareExtension) {
	complete = -1
	r.tags(func(tag uint32) bool {
		switch tag {
		case tagShareComplete:
			complete = r.int32("deliveryCompleteCount")
		case tagShareProducer:
			letters.Producer = r.int64("producer")
		case tagShareLetter:
			letters.NextLetter = r.int64("nextLetter")
		case tagSharePlace:
			letters.Topic, letters.Partition, letters.From = r.uuid("letterTopic"), r.int32("letterPartition"), r.int64("letterOffset")
		case tagShareBehind:
			ext.EpochsBehind = r.int32("epochsBehind")
		case tagSharePart:
			ext.Part = SharePart(r.int8("part"))
		case tagSharePacked:
			if n := r.count("packed", 1); n > 0 {
				ext.Packed = r.take("packed", n)
			}
		default:
			return false
		}
		return true
	})
	return complete, letters, ext
}
