package log

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"path/filepath"

	"github.com/fanfold/fanfold/internal/vfs"
)

// walContent is what the files of a write-ahead log have for some logs.
type walContent struct {
	records map[uint64][]walRecord      // by member
	damage  map[uint64]*CorruptionError // one for each run that has any
}

// readWALDir reads the write-ahead log in dir. It may be in use, because it changes no record that
// one of these logs needs.
func readWALDir(fsys vfs.FS, dir string, logs []markedLog) (walContent, error) {
	c := walContent{records: map[uint64][]walRecord{}, damage: map[uint64]*CorruptionError{}}
	for _, l := range logs {
		c.records[l.member] = nil
	}
	names, err := fsys.List(dir)
	if err != nil {
		return c, err
	}
	witnessed := map[string]bool{}
	for _, name := range names { // sorted, so a witness comes before its file
		w, ok := parseWitness(name)
		if ok {
			witnessed[w.file] = true
		} else if isWALFile(name) && !witnessed[name] {
			w = walWitness{file: name, run: noRun}
		} else {
			continue
		}
		path := filepath.Join(dir, w.file)
		flaw, err := c.readFile(fsys, dir, w)
		if err != nil {
			return c, fmt.Errorf("read %s: %w", path, err)
		}
		if flaw.cause != "" {
			c.damage[w.run] = &CorruptionError{File: path, Pos: flaw.pos, Offset: -1, Cause: errors.New("write-ahead log: " + flaw.cause)}
		}
	}
	return c, nil
}

// readFile adds the records of one file.
func (c walContent) readFile(fsys vfs.FS, dir string, w walWitness) (flaw walFlaw, err error) {
	f, err := fsys.Open(filepath.Join(dir, w.file))
	if isNotExist(err) {
		if _, err = fsys.Stat(filepath.Join(dir, w.name())); isNotExist(err) {
			return flaw, nil // both were removed since the directory was listed
		}
		return walFlaw{pos: -1, cause: "the file is missing"}, err
	}
	if err != nil {
		return flaw, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	// A file that is written meanwhile can look damaged, but not twice in the same way.
	for {
		r := walReader{file: f, witnessed: w.run != noRun, each: c.add}
		if r.size, err = f.Size(); err == nil {
			err = r.read()
		}
		if err != nil || r.flaw == flaw {
			return flaw, err
		}
		flaw = r.flaw
	}
}

func (c walContent) add(r walRecord) {
	if list, wanted := c.records[r.member]; wanted {
		r.data = bytes.Clone(r.data)
		c.records[r.member] = append(list, r)
	}
}

// walFlaw is damage in a file of a write-ahead log. The zero value is none.
type walFlaw struct {
	pos   int64
	salt  uint64 // of the use of the file in which it was seen
	cause string
}

// walReader reads one file of a write-ahead log.
type walReader struct {
	file      io.ReaderAt
	size      int64
	witnessed bool            // so its header is valid, and its length is one that a writer sets
	each      func(walRecord) // the record's data is valid during the call

	buffered *bufio.Reader
	salt     uint64
	flaw     walFlaw // the first one
}

func (r *walReader) damaged(pos int64, cause string) {
	if r.flaw.cause == "" {
		r.flaw = walFlaw{pos, r.salt, cause}
	}
}

func (r *walReader) seek(pos int64) { r.buffered.Reset(io.NewSectionReader(r.file, pos, r.size-pos)) }

// read calls each for the records of all valid blocks, also of those behind damage.
func (r *walReader) read() error {
	if r.witnessed && r.size != walLength(r.size) {
		r.damaged(r.size, "the file is cut off")
	}
	if hasBlocks, err := r.readHeader(); !hasBlocks {
		return err
	}
	r.buffered = bufio.NewReaderSize(nil, int(min(r.size, bodyWindow)))
	for pos := int64(walHeaderBytes); ; {
		end, err := r.readBlocks(pos)
		if err == nil {
			pos, err = r.findBlock(end + 1)
		}
		if err != nil {
			return unlessEOF(err)
		}
		r.damaged(end, "the block is not valid, and a later one proves that it was synced")
	}
}

// readHeader finds the salt.
func (r *walReader) readHeader() (hasBlocks bool, err error) {
	be := binary.BigEndian
	var b [walHeaderBytes + walBlockBytes]byte
	if n, err := r.file.ReadAt(b[:], 0); n < walHeaderBytes || unlessEOF(err) != nil {
		return false, unlessEOF(err)
	}
	switch version := be.Uint16(b[8:]); {
	case !r.witnessed && bytes.Equal(b[:walHeaderBytes], zeros[:walHeaderBytes]):
		return false, nil // it is new, or an earlier release has freed it
	case string(b[:8]) != walMagic || be.Uint32(b[20:]) != crc32.Checksum(b[:20], castagnoli):
		r.salt = be.Uint64(b[walHeaderBytes+8:])
		r.damaged(0, "the header is not valid")
		return r.salt != 0, nil
	case version != walVersion:
		return false, fmt.Errorf("write-ahead log has format version %d, this program reads version %d", version, walVersion)
	}
	r.salt = be.Uint64(b[12:])
	return true, nil
}

// readBlocks reads the valid blocks from pos on, and returns where they end.
func (r *walReader) readBlocks(pos int64) (int64, error) {
	be := binary.BigEndian
	r.seek(pos)
	for b := []byte(nil); ; pos += int64(len(b)) {
		head, err := r.buffered.Peek(walBlockBytes)
		if err != nil {
			return pos, err
		}
		n := walBlockBytes + int64(be.Uint32(head[4:]))
		if be.Uint64(head[8:]) != r.salt || n > r.size-pos {
			return pos, nil
		}
		if int64(cap(b)) < n {
			b = make([]byte, n)
		}
		b = b[:n]
		if _, err := io.ReadFull(r.buffered, b); err != nil {
			return pos, err
		}
		if be.Uint32(b) != crc32.Checksum(b[4:], castagnoli) {
			return pos, nil
		}
		if !readWALRecords(b[walBlockBytes:], r.each) {
			r.damaged(pos, "the block has a right CRC and a wrong record")
		}
	}
}

// findBlock returns the first position from pos on where a block with the salt begins, or io.EOF.
// That block may be torn: it was still begun only after the sync of the one before it.
func (r *walReader) findBlock(pos int64) (int64, error) {
	salt := binary.BigEndian.AppendUint64(nil, r.salt)
	r.seek(pos + 8)
	for {
		window, err := r.buffered.Peek(r.buffered.Size())
		if i := bytes.Index(window, salt); i >= 0 {
			return pos + int64(i), nil
		}
		if err != nil {
			return 0, err
		}
		n, _ := r.buffered.Discard(len(window) - len(salt)) // these bytes are in the buffer
		pos += int64(n)
	}
}
