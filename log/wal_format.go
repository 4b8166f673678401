package log

import (
	"bufio"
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
// salt or a wrong CRC ends the file. A record is one write to one file of a log:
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

	walJournal = -1

	walPrefix    = "wal-"
	markerPrefix = "in-wal-"
)

// IsWALName reports whether name is that of a file of a write-ahead log.
func IsWALName(name string) bool {
	id, ok := strings.CutPrefix(name, walPrefix)
	_, err := strconv.ParseUint(id, 16, 64)
	return ok && len(id) == 16 && err == nil
}

// walMarker is an empty file in a log's directory. It says that the records of one member of a
// write-ahead log belong to this log. Without it they are never replayed.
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

// readWAL calls each for the records of a file of so many bytes. Their data is valid during the
// call. A header or block that is not whole ends the file: its sync never returned.
func readWAL(f io.ReaderAt, size int64, each func(walRecord)) error {
	be := binary.BigEndian
	r := bufio.NewReaderSize(io.NewSectionReader(f, 0, size), bodyWindow)
	b := make([]byte, walHeaderBytes)
	if _, err := io.ReadFull(r, b); err != nil {
		return unlessEOF(err)
	}
	if string(b[:8]) != walMagic || be.Uint32(b[20:]) != crc32.Checksum(b[:20], castagnoli) {
		return nil
	}
	if version := be.Uint16(b[8:]); version != walVersion {
		return fmt.Errorf("write-ahead log has format version %d, this program reads version %d", version, walVersion)
	}
	salt := be.Uint64(b[12:])
	for pos := int64(walHeaderBytes); ; pos += int64(len(b)) {
		head, err := r.Peek(walBlockBytes)
		if err != nil {
			return unlessEOF(err)
		}
		n := walBlockBytes + int64(be.Uint32(head[4:]))
		if be.Uint64(head[8:]) != salt || n > size-pos {
			return nil
		}
		if int64(cap(b)) < n {
			b = make([]byte, n)
		}
		b = b[:n]
		if _, err := io.ReadFull(r, b); err != nil {
			return unlessEOF(err)
		}
		if be.Uint32(b) != crc32.Checksum(b[4:], castagnoli) {
			return nil
		}
		if !readWALRecords(b[walBlockBytes:], each) {
			return fmt.Errorf("the block at byte %d has a right CRC and a wrong record", pos)
		}
	}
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
