package replication

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/replication/internal/codec"
)

// What a replica that fetches whole segments asks, and is answered; all numbers
// are big-endian.
//
//	manifest   group; flags uint8: 1 the replica has nothing, and takes entries
//	           if the log is small
//	  answer   0 uint8: entries will do; or
//	           1 uint8, number of the plan, its length, uint64 × 2, its CRC-32C uint32
//	segment    group; number of the plan uint64, or 0 and, of a segment's file,
//	           base offset, generation; position uint64 × 3; bytes uint32
//	  answer   0 uint8: it is not there any more; or 1 uint8 and the bytes
//	demand     group
//	  answer   bytes that the leader has appended uint64, with the top bit set if
//	           the copy is urgent; 1 uint8 if the majority needs the replica that asks
//
// A plan is what the replica's log consists of:
//
//	index and term of the last entry, end offset,
//	index of the first entry, the leader's term         uint64 × 5
//	number of segments                                  uint32
//	  each: base offset, generation, bytes of it        uint64 × 3
//	journal, snapshot manifest, as they are on disk, each led by its length uint32
const (
	fetchEntries = 0
	fetchFiles   = 1

	partGone  = 0
	partBytes = 1

	// maxPartBytes bounds one part.
	maxPartBytes = 1 << 20

	// maxPlanBytes bounds a plan: a journal and a machine's state are in it.
	maxPlanBytes = 1 << 30

	// urgentBit is in a number that older nodes mask, because they refuse a longer answer.
	urgentBit = 1 << 63

	segmentFileBytes = 8 + 8 + 8
)

// manifestRequest asks what a replica's log consists of.
type manifestRequest struct {
	group GroupID
	blank bool
}

func (q manifestRequest) encode() []byte {
	b := codec.AppendGroupID(nil, q.group)
	if q.blank {
		return append(b, 1)
	}
	return append(b, 0)
}

func decodeManifestRequest(b []byte) (q manifestRequest, err error) {
	r := codec.NewReader(b)
	q.group, q.blank = r.GroupID(), r.Uint8() != 0
	return q, r.End()
}

// planRef says which plan to fetch. If id is 0, there is none.
type planRef struct {
	id    uint64
	bytes uint64
	crc   uint32
}

func (p planRef) encode() []byte {
	if p.id == 0 {
		return []byte{fetchEntries}
	}
	b := codec.AppendUint64s([]byte{fetchFiles}, p.id, p.bytes)
	return binary.BigEndian.AppendUint32(b, p.crc)
}

func decodePlanRef(b []byte) (p planRef, err error) {
	r := codec.NewReader(b)
	if r.Uint8() == fetchEntries {
		return planRef{}, r.End()
	}
	p.id, p.bytes, p.crc = r.Uint64(), r.Uint64(), r.Uint32()
	if err := r.End(); err != nil {
		return p, err
	}
	if p.id == 0 || p.bytes > maxPlanBytes {
		return p, fmt.Errorf("plan %d of %d bytes", p.id, p.bytes)
	}
	return p, nil
}

// partRequest asks for bytes of a plan, or of a segment's file if plan is 0.
type partRequest struct {
	group GroupID
	plan  uint64
	part  log.FilePart // for a plan only Pos and Bytes count
}

func (q partRequest) encode() []byte {
	b := codec.AppendGroupID(nil, q.group)
	b = codec.AppendUint64s(b, q.plan, uint64(q.part.File.BaseOffset), q.part.File.Generation, uint64(q.part.Pos))
	return binary.BigEndian.AppendUint32(b, uint32(q.part.Bytes))
}

func decodePartRequest(b []byte) (q partRequest, err error) {
	r := codec.NewReader(b)
	q.group, q.plan = r.GroupID(), r.Uint64()
	q.part.File.BaseOffset, q.part.File.Generation = int64(r.Uint64()), r.Uint64()
	q.part.Pos, q.part.Bytes = int64(r.Uint64()), int(r.Uint32())
	if err := r.End(); err != nil {
		return q, err
	}
	if q.part.Pos < 0 || q.part.Bytes > maxPartBytes {
		return q, fmt.Errorf("part of %d bytes at %d: at most %d", q.part.Bytes, q.part.Pos, maxPartBytes)
	}
	return q, nil
}

func (d demand) encode() []byte {
	word := uint64(d.written)
	if d.urgent {
		word |= urgentBit
	}
	b := codec.AppendUint64s(nil, word)
	if d.needed {
		return append(b, 1)
	}
	return append(b, 0)
}

func (d *demand) decode(b []byte) error {
	r := codec.NewReader(b)
	word := r.Uint64()
	d.written = int64(word &^ urgentBit)
	d.urgent = word&urgentBit != 0
	d.needed = r.Uint8() != 0
	return r.End()
}

// installPlan is what a replica's log consists of.
type installPlan struct {
	log      log.Export
	term     uint64 // the leader's
	manifest []byte
}

func (p installPlan) encode() []byte {
	x := &p.log
	b := make([]byte, 0, 5*8+4+len(x.Segments)*segmentFileBytes+4+len(x.Journal)+4+len(p.manifest))
	b = codec.AppendUint64s(b, x.Index, x.Term, uint64(x.EndOffset), x.First, p.term)
	b = binary.BigEndian.AppendUint32(b, uint32(len(x.Segments)))
	for _, f := range x.Segments {
		b = codec.AppendUint64s(b, uint64(f.BaseOffset), f.Generation, uint64(f.Bytes))
	}
	b = codec.AppendBytes(b, x.Journal)
	return codec.AppendBytes(b, p.manifest)
}

func (p installPlan) ref(id uint64, encoded []byte) planRef {
	return planRef{id: id, bytes: uint64(len(encoded)), crc: crc32.Checksum(encoded, castagnoli)}
}

// decodePlan reads a plan. Its bytes stay in b.
func decodePlan(b []byte) (p installPlan, m manifest, err error) {
	r := codec.NewReader(b)
	x := &p.log
	x.Index, x.Term, x.EndOffset = r.Uint64(), r.Uint64(), int64(r.Uint64())
	x.First, p.term = r.Uint64(), r.Uint64()
	n := int(r.Uint32())
	if r.Err == nil && n > len(r.Rest)/segmentFileBytes {
		r.Err = codec.ErrShort
	}
	if r.Err == nil {
		x.Segments = make([]log.SegmentFile, n)
	}
	for i := range x.Segments {
		x.Segments[i] = log.SegmentFile{BaseOffset: int64(r.Uint64()), Generation: r.Uint64(), Bytes: int64(r.Uint64())}
		if f := x.Segments[i]; f.BaseOffset < 0 || f.Bytes < 0 {
			return p, m, fmt.Errorf("plan: segment %d of %d bytes", f.BaseOffset, f.Bytes)
		}
	}
	x.Journal = r.Bytes()
	p.manifest = r.Bytes()
	if err := r.End(); err != nil {
		return p, m, fmt.Errorf("plan: %w", err)
	}
	if m, err = decodeManifest(p.manifest); err == nil {
		err = checkConfiguration(m.configuration)
	}
	if err != nil {
		return p, m, fmt.Errorf("plan: snapshot: %w", err)
	}
	if m.index > x.Index || x.First == 0 || x.First > m.index+1 || x.Term > p.term || m.term > x.Term {
		return p, m, fmt.Errorf("plan: snapshot of entry %d, term %d; log from entry %d to %d, term %d; leader's term %d",
			m.index, m.term, x.First, x.Index, x.Term, p.term)
	}
	return p, m, nil
}
