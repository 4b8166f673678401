package records

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"iter"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/text/recordtext"
)

// A Source says where records come from, and what they have in common.
type Source struct {
	// Input opens the text to read, unless Tree or Files is set. Its Read has to return when ctx
	// ends, or a silent input holds up the end of the publisher.
	Input        func(ctx context.Context) io.Reader
	Format       *recordtext.Format // of the input; nil: lines
	JSON         bool               // each line of the input is an admin.Record
	Delimiter    []byte             // ends a line
	KeyDelimiter []byte             // parts the key from the value in a line; empty: nothing does

	// Decode wraps the input and each file before it is read. file is "" for the input. It may be nil.
	Decode func(file string, r io.Reader) io.Reader

	// With JSON, records have the partitions and the timestamps that their lines name.
	KeepPartitions, KeepTimestamps bool

	Tree  string   // send the lines of all files below this directory
	Files []string // send the lines of these files

	Key       []byte // nil: none
	Headers   []kgo.RecordHeader
	Partition int32     // −1: by the key, or spread
	Null      bool      // send empty keys and values as null
	Timestamp time.Time // zero: now

	delay   time.Duration // as given to Delay
	sent    int           // files read to their ends
	skipped []string
}

// place is where a record came from, for messages.
type place struct {
	file string // "" is the Input
	line int64
	unit string // line or record
}

func (p place) String() string {
	if p.file == "" {
		return fmt.Sprintf("%s %d", p.unit, p.line)
	}
	return fmt.Sprintf("%s, line %d", p.file, p.line)
}

// FromDisk tells whether the records are the lines of files.
func (s *Source) FromDisk() bool { return s.Tree != "" || len(s.Files) > 0 }

// choosesPartitions tells whether the records name their partitions, so that no partitioner does.
func (s *Source) choosesPartitions() bool {
	return s.Partition >= 0 || s.KeepPartitions || s.Format != nil && s.Format.Uses('p')
}

// records yields every record with its place. An error is the last thing.
func (s *Source) records(ctx context.Context, limit int) iter.Seq2[*kgo.Record, error] {
	return func(yield func(*kgo.Record, error) bool) {
		switch {
		case s.FromDisk():
			s.fromFiles(limit, yield)
		case s.JSON:
			s.fromJSON(s.decoded("", s.Input(ctx)), limit, yield)
		case s.Format != nil:
			s.fromFormat(s.decoded("", s.Input(ctx)), limit, yield)
		default:
			s.fromLines(s.decoded("", s.Input(ctx)), limit, yield)
		}
	}
}

func (s *Source) decoded(file string, r io.Reader) io.Reader {
	if s.Decode == nil {
		return r
	}
	return s.Decode(file, r)
}

// fromLines reads a record a line.
func (s *Source) fromLines(r io.Reader, limit int, yield func(*kgo.Record, error) bool) {
	scanner := recordtext.NewScanner(r, limit)
	for line := int64(1); ; line++ {
		value, found, err := scanner.Until(s.Delimiter)
		at := place{line: line, unit: "line"}
		if err != nil {
			yield(nil, &inputError{at, err})
			return
		}
		if !found && len(value) == 0 {
			return
		}
		key := s.Key
		if len(s.KeyDelimiter) > 0 {
			if before, after, split := bytes.Cut(value, s.KeyDelimiter); split {
				key, value = before[:len(before):len(before)], after
			}
		}
		if !yield(s.record(at, key, value), nil) || !found {
			return
		}
	}
}

// fromFormat reads records in a format.
func (s *Source) fromFormat(r io.Reader, limit int, yield func(*kgo.Record, error) bool) {
	reader, err := s.Format.NewReader(r, s.Delimiter, limit)
	if err != nil {
		yield(nil, err)
		return
	}
	for {
		var text recordtext.Record
		err := reader.Read(&text)
		if err == io.EOF {
			return
		}
		at := place{line: reader.Number(), unit: "record"}
		if err != nil {
			yield(nil, &inputError{at, err})
			return
		}
		record := s.record(at, text.Key, text.Value)
		if s.Format.Uses('p') {
			record.Partition = text.Partition
		}
		if s.Format.Uses('T') {
			record.Timestamp = time.UnixMilli(text.Timestamp)
		}
		if len(text.Headers) > 0 {
			record.Headers = append(clientHeaders(text.Headers), s.Headers...)
		}
		if !yield(record, nil) {
			return
		}
	}
}

// fromFiles reads the lines of files.
func (s *Source) fromFiles(limit int, yield func(*kgo.Record, error) bool) {
	reader := recordtext.NewFileReader(limit)
	for file, err := range s.list() {
		if err != nil {
			yield(nil, err)
			return
		}
		more, err := s.fromFile(reader, file, yield)
		if err != nil {
			yield(nil, err)
			return
		}
		if !more {
			return
		}
		s.sent++
	}
}

// list yields the files to send.
func (s *Source) list() iter.Seq2[recordtext.File, error] {
	if s.Tree != "" {
		return recordtext.Tree(s.Tree, func(path string) { s.skipped = append(s.skipped, path) })
	}
	return func(yield func(recordtext.File, error) bool) {
		for _, path := range s.Files {
			key, err := recordtext.FileKey(path)
			if !yield(recordtext.File{Path: path, Key: key}, err) || err != nil {
				return
			}
		}
	}
}

// fromFile yields the records of one file, and returns whether to go on.
func (s *Source) fromFile(reader *recordtext.FileReader, file recordtext.File, yield func(*kgo.Record, error) bool) (more bool, err error) {
	content, err := os.Open(file.Path)
	if err != nil {
		return false, err
	}
	defer content.Close()
	for text, err := range reader.Records([]byte(file.Key), s.decoded(file.Path, content)) {
		at := place{file: file.Path, line: reader.Line()}
		if err != nil {
			return false, &inputError{at, err}
		}
		record := s.record(at, text.Key, text.Value)
		if len(text.Headers) > 0 {
			record.Headers = append(clientHeaders(text.Headers), s.Headers...)
		}
		if !yield(record, nil) {
			return false, nil
		}
	}
	return true, nil
}

func clientHeaders(headers []recordtext.Header) []kgo.RecordHeader {
	out := make([]kgo.RecordHeader, len(headers))
	for i, h := range headers {
		out[i] = kgo.RecordHeader{Key: h.Key, Value: h.Value}
	}
	return out
}

type placeKey struct{}

// placed is a context that only carries a record's place to its promise.
type placed struct {
	context.Context
	place place
}

func (p *placed) Value(key any) any {
	if key == (placeKey{}) {
		return p.place
	}
	return p.Context.Value(key)
}

// record makes a record of a key and a value.
func (s *Source) record(at place, key, value []byte) *kgo.Record {
	if s.Null {
		if len(key) == 0 {
			key = nil
		}
		if len(value) == 0 {
			value = nil
		}
	}
	return &kgo.Record{
		Key: key, Value: value, Headers: s.Headers, Partition: max(0, s.Partition), Timestamp: s.Timestamp,
		Context: &placed{context.Background(), at},
	}
}

// inputError is input that cannot be a record, and where it is.
type inputError struct {
	place place
	err   error
}

func (e *inputError) Error() string { return e.place.String() + ": " + e.err.Error() }
func (e *inputError) Unwrap() error { return e.err }
