package group

import (
	"encoding/binary"
	"errors"
	"slices"
	"unicode/utf8"

	"github.com/fanfold/fanfold/internal/binread"
)

// What classic consumers say to each other, and the coordinator has to
// understand where they share a group with others (the embedded consumer
// protocol). Later versions only add to earlier ones:
//
//	Subscription                               Assignment
//	version    int16                           version    int16
//	topics     [string]                        topics     [topic string, partitions [int32]]
//	user data  bytes, may be null              user data  bytes, may be null
//	owned      [topic string, partitions [int32]]   since 1
//	generation int32                           since 2
//	rack       string, may be null             since 3
const latestEmbedded = 3

// errEmbedded says what is wrong with bytes that are not of the protocol.
var errEmbedded = errors.New("it is not of the consumer protocol")

// subscription is what a classic consumer says of itself.
type subscription struct {
	version int16
	topics  []string // in order, each once
	owned   []namedPartitions
	rack    string
}

// namedPartitions are partitions of a topic by its name.
type namedPartitions struct {
	topic      string
	partitions []int32
}

// parseSubscription reads a subscription.
func parseSubscription(data []byte) (subscription, error) {
	r := newEmbeddedReader(data)
	s := subscription{version: r.version()}
	for range r.count(2) {
		s.topics = append(s.topics, r.string())
	}
	r.bytes()
	if s.version >= 1 {
		s.owned = r.partitions()
	}
	if s.version >= 2 {
		r.int32()
	}
	if s.version >= 3 {
		s.rack = r.nullableString()
	}
	slices.Sort(s.topics)
	s.topics = slices.Compact(s.topics)
	return s, r.Err
}

// parseAssignment reads an assignment: userData says whether it has some.
func parseAssignment(data []byte) (topics []namedPartitions, userData bool, err error) {
	r := newEmbeddedReader(data)
	r.version()
	topics = r.partitions()
	userData = len(r.bytes()) > 0
	return topics, userData, r.Err
}

// appendAssignment writes an assignment.
func appendAssignment(dst []byte, version int16, topics []namedPartitions) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(version))
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(topics)))
	for _, t := range topics {
		dst = binary.BigEndian.AppendUint16(dst, uint16(len(t.topic)))
		dst = append(dst, t.topic...)
		dst = binary.BigEndian.AppendUint32(dst, uint32(len(t.partitions)))
		for _, p := range t.partitions {
			dst = binary.BigEndian.AppendUint32(dst, uint32(p))
		}
	}
	return append(dst, 0xff, 0xff, 0xff, 0xff) // no user data
}

// embeddedReader reads the types of the consumer protocol.
type embeddedReader struct{ binread.Reader }

func newEmbeddedReader(data []byte) embeddedReader {
	return embeddedReader{binread.Reader{Rest: data, Short: errEmbedded}}
}

// version returns the version in the bytes, or the newest one that is known here if that is
// lower.
func (r *embeddedReader) version() int16 {
	v := int16(r.Uint16())
	if v < 0 {
		r.Fail(errEmbedded)
	}
	return min(v, latestEmbedded)
}

func (r *embeddedReader) int32() int32 { return int32(r.Uint32()) }

// count reads the length of an array whose elements take at least size bytes each.
func (r *embeddedReader) count(size int) int { return r.Bound(uint64(r.Uint32()), size) }

func (r *embeddedReader) string() string {
	s := r.Take(int(int16(r.Uint16())))
	if !utf8.Valid(s) {
		r.Fail(errEmbedded)
		return ""
	}
	return string(s)
}

func (r *embeddedReader) nullableString() string {
	if len(r.Rest) >= 2 && r.Rest[0] == 0xff && r.Rest[1] == 0xff {
		r.Take(2)
		return ""
	}
	return r.string()
}

// bytes returns nil for null.
func (r *embeddedReader) bytes() []byte {
	n := r.int32()
	if n == -1 {
		return nil
	}
	return r.Take(int(n))
}

func (r *embeddedReader) partitions() []namedPartitions {
	list := make([]namedPartitions, 0, r.count(6))
	for range cap(list) {
		t := namedPartitions{topic: r.string()}
		t.partitions = make([]int32, 0, r.count(4))
		for range cap(t.partitions) {
			t.partitions = append(t.partitions, r.int32())
		}
		list = append(list, t)
	}
	return list
}
