package log

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strconv"
	"strings"
)

// A file of a write-ahead log begins with a header, big endian:
//
//	0          8       10    12     20     24
//	┌──────────┬───────┬─────┬──────┬──────┐
//	│ FANFWLOG │ form. │  0  │ salt │ CRC- │
//	│          │ vers. │     │      │ 32C  │
//	└──────────┴───────┴─────┴──────┴──────┘
//
// One block follows for each sync. Its CRC covers all behind it in the block:
//
//	0      4        8      16
//	┌──────┬────────┬──────┬─────────┐
//	│ CRC- │ length │ salt │ records │
//	│ 32C  │        │      │         │
//	└──────┴────────┴──────┴─────────┘
//
// The salt is random, and new each time that the file is used again. The first block with another
// salt or a wrong CRC ends the file. It is damaged if the salt occurs in a later block, and otherwise
// a crash may have torn it. A record is one write to one file of a log:
//
//	0        8         16         24       28
//	┌────────┬─────────┬──────────┬────────┬───────┐
//	│ member │ segment │ position │ length │ bytes │
//	└────────┴─────────┴──────────┴────────┴───────┘
//
// Segment is the base offset of the segment, or −1 for the journal.
const (
	walMagic       = "FANFWLOG"
	walVersion     = 1
	walHeaderBytes = 24
	walBlockBytes  = 16
	walRecordBytes = 28
	walLengthStep  = 64

	walJournal = -1

	walPrefix     = "wal-"
	witnessPrefix = "expect-" // without "wal", so that `rm *wal*` leaves the witnesses
	markerPrefix  = "in-wal-"

	// noRun is the run of a file without a witness, and of an empty marker. Earlier releases made these.
	noRun = 0
)

// walLength rounds up to a length that a file can have: the header and whole steps. So
// a file that was cut off can nearly always be told from one whose last block is torn.
func walLength(least int64) int64 {
	return walHeaderBytes + (least-walHeaderBytes+walLengthStep-1)/walLengthStep*walLengthStep
}

// IsWALName reports whether name is that of a file that belongs to a write-ahead log.
func IsWALName(name string) bool {
	_, witness := parseWitness(name)
	return witness || isWALFile(name)
}

func isWALFile(name string) bool {
	id, ok := strings.CutPrefix(name, walPrefix)
	_, err := strconv.ParseUint(id, 16, 64)
	return ok && len(id) == 16 && err == nil
}

// walWitness is an empty file beside a file of a write-ahead log. It says that this file must exist
// and have a valid header, and which run it belongs to.
type walWitness struct {
	file string
	run  uint64
}

func (w walWitness) name() string {
	return fmt.Sprintf("%s%s.%016x", witnessPrefix, strings.TrimPrefix(w.file, walPrefix), w.run)
}

func parseWitness(name string) (w walWitness, ok bool) {
	id, digits, _ := strings.Cut(strings.TrimPrefix(name, witnessPrefix), ".")
	run, err := strconv.ParseUint(digits, 16, 64)
	w = walWitness{walPrefix + id, run}
	return w, err == nil && isWALFile(w.file) && w.name() == name
}

// walMarker is a file in a log's directory. It says that the records of one member of a
// write-ahead log belong to this log. Without it they are never replayed. It holds the run's number.
type walMarker struct {
	up     int // how many directories above the log's the write-ahead log is
	member uint64
}

func (m walMarker) name() string { return fmt.Sprintf("%s%d-%016x", markerPrefix, m.up, m.member) }

func parseMarker(name string) (m walMarker, ok bool) {
	if !strings.HasPrefix(name, markerPrefix) {
		return m, false
	}
	_, err := fmt.Sscanf(name, markerPrefix+"%d-%x", &m.up, &m.member)
	return m, err == nil && m.up > 0 && m.up <= walDepth && m.name() == name
}

// walRecord is one write to a segment or a journal.
type walRecord struct {
	member  uint64
	segment int64
	pos     int64
	data    []byte
}

func (r *walRecord) append(b []byte) []byte {
	be := binary.BigEndian
	b = be.AppendUint64(b, r.member)
	b = be.AppendUint64(b, uint64(r.segment))
	b = be.AppendUint64(b, uint64(r.pos))
	b = be.AppendUint32(b, uint32(len(r.data)))
	return append(b, r.data...)
}

// putWALHeader fills the first walHeaderBytes of b.
func putWALHeader(b []byte, salt uint64) {
	be := binary.BigEndian
	copy(b, walMagic)
	be.PutUint32(b[8:], walVersion<<16)
	be.PutUint64(b[12:], salt)
	be.PutUint32(b[20:], crc32.Checksum(b[:20], castagnoli))
}

// sealWALBlock fills the first walBlockBytes of a block whose records are in place.
func sealWALBlock(b []byte, salt uint64) {
	be := binary.BigEndian
	be.PutUint32(b[4:], uint32(len(b)-walBlockBytes))
	be.PutUint64(b[8:], salt)
	be.PutUint32(b, crc32.Checksum(b[4:], castagnoli))
}

// readWALRecords reports whether b consists of records.
func readWALRecords(b []byte, each func(walRecord)) bool {
	be := binary.BigEndian
	for len(b) >= walRecordBytes {
		r := walRecord{member: be.Uint64(b), segment: int64(be.Uint64(b[8:])), pos: int64(be.Uint64(b[16:]))}
		n := walRecordBytes + int64(be.Uint32(b[24:]))
		if n > int64(len(b)) || r.segment < walJournal || r.pos < 0 {
			return false
		}
		r.data, b = b[walRecordBytes:n], b[n:]
		each(r)
	}
	return len(b) == 0
}

func unlessEOF(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil
	}
	return err
}
