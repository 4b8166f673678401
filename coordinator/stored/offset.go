package stored

// OffsetCommitValue is what a group has committed for a partition.
type OffsetCommitValue struct {
	Offset       int64
	LeaderEpoch  int32 // -1: not known
	Metadata     string
	CommitMillis int64
	ExpireMillis int64    // -1: none; else the value is written as version 1, without LeaderEpoch, TopicID and LogEpoch
	TopicID      [16]byte // zero: not known
	// LogEpoch is the leader epoch that the partition had at the commit, as the coordinator knew
	// it. 0: not known. Kafka does not have it.
	LogEpoch int32
	// Copied says that a mirror has brought the offset from another cluster. Kafka does not have it.
	Copied bool
	// Reset says that an operator has set the offset, and not a consumer. Kafka does not have it.
	Reset bool
}

// These are far above the tags that Kafka uses.
const (
	tagLogEpoch = 10000
	tagCopied   = 10001 // it has no bytes
	tagReset    = 10002 // it has no bytes
)

// Append appends the value's bytes to dst.
func (v OffsetCommitValue) Append(dst []byte) []byte {
	if v.ExpireMillis != -1 {
		return v.appendExpiring(dst)
	}
	w := startValue(dst, 4, true)
	w.int64(v.Offset)
	w.int32(v.LeaderEpoch)
	w.string(v.Metadata)
	w.int64(v.CommitMillis)
	// It does without writer.tagged, which allocates: this is the most frequent record by far.
	hasID, tags := v.TopicID != [16]byte{}, 0
	for _, has := range [...]bool{hasID, v.LogEpoch != 0, v.Copied, v.Reset} {
		if has {
			tags++
		}
	}
	w.uvarint(tags)
	if hasID {
		w.uvarint(0)
		w.uvarint(len(v.TopicID))
		w.uuid(v.TopicID)
	}
	if v.LogEpoch != 0 {
		w.uvarint(tagLogEpoch)
		w.uvarint(4)
		w.int32(v.LogEpoch)
	}
	if v.Copied {
		w.uvarint(tagCopied)
		w.uvarint(0)
	}
	if v.Reset {
		w.uvarint(tagReset)
		w.uvarint(0)
	}
	return w.buf
}

func (v OffsetCommitValue) appendExpiring(dst []byte) []byte {
	w := startValue(dst, 1, false)
	w.int64(v.Offset)
	w.string(v.Metadata)
	w.int64(v.CommitMillis)
	w.int64(v.ExpireMillis)
	return w.buf
}

// ParseOffsetCommitValue reads versions 0 to 4. An error is an *Error.
func ParseOffsetCommitValue(value []byte) (OffsetCommitValue, error) {
	r, version := openValue("OffsetCommit", value, 4, 4)
	v := OffsetCommitValue{LeaderEpoch: -1, ExpireMillis: -1}
	v.Offset = r.int64("offset")
	if version >= 3 {
		v.LeaderEpoch = r.int32("leaderEpoch")
	}
	v.Metadata = r.string("metadata")
	v.CommitMillis = r.int64("commitTimestamp")
	if version == 1 {
		v.ExpireMillis = r.int64("expireTimestamp")
	}
	r.tags(func(tag uint32) bool {
		switch tag {
		case 0:
			v.TopicID = r.uuid("topicId")
		case tagLogEpoch:
			v.LogEpoch = r.int32("logEpoch")
		case tagCopied:
			v.Copied = true
		case tagReset:
			v.Reset = true
		default:
			return false
		}
		return true
	})
	if err := r.end(); err != nil {
		return OffsetCommitValue{}, err
	}
	return v, nil
}
