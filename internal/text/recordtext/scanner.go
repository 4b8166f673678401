package recordtext

import (
	"bytes"
	"errors"
	"io"
)

// blockBytes is the size of the blocks that a Scanner reads ahead. If a block has room for
// less than minReadBytes, it takes a new one.
const (
	blockBytes   = 256 << 10
	minReadBytes = 4 << 10
)

// ErrTooLong says that a piece of input is longer than the limit.
var ErrTooLong = errors.New("longer than the limit")

// A Scanner cuts a stream into pieces. The pieces are parts of its blocks, which are never
// overwritten. So they stay valid as long as they are kept, and a block is freed with its
// last piece.
type Scanner struct {
	source io.Reader
	limit  int
	block  []byte // the bytes that were read; [at:len] has not been returned yet
	at     int
	err    error // of source; it stays
}

// NewScanner returns a Scanner for r. Its pieces have at most limit bytes.
func NewScanner(r io.Reader, limit int) *Scanner {
	return &Scanner{source: r, limit: limit}
}

// Reset makes the Scanner read r from its beginning, and drops the rest of the old source.
// Pieces that were returned stay valid.
func (s *Scanner) Reset(r io.Reader) {
	s.source, s.err = r, nil
	s.block, s.at = s.block[len(s.block):], 0
}

// Until returns what comes before the next delimiter, and skips the delimiter. At the end
// of the input it returns the rest, with found false. That piece is empty if the input was
// empty or ended with a delimiter. The error is ErrTooLong or the source's.
func (s *Scanner) Until(delimiter []byte) (piece []byte, found bool, err error) {
	searched := 0
	for {
		rest := s.block[s.at:]
		if i := bytes.Index(rest[searched:], delimiter); i >= 0 {
			if searched+i > s.limit {
				return nil, false, ErrTooLong
			}
			piece = s.take(searched + i)
			s.at += len(delimiter)
			return piece, true, nil
		}
		searched = max(0, len(rest)-len(delimiter)+1)
		if searched > s.limit {
			return nil, false, ErrTooLong
		}
		if err := s.fill(); err == io.EOF {
			if n := len(s.block) - s.at; n <= s.limit {
				return s.take(n), false, nil
			}
			return nil, false, ErrTooLong
		} else if err != nil {
			return nil, false, err
		}
	}
}

// Next returns the next n bytes. If there are fewer, the error is io.ErrUnexpectedEOF. If n
// is above 0 and no byte is left, it is io.EOF.
func (s *Scanner) Next(n int) ([]byte, error) {
	if n > s.limit {
		return nil, ErrTooLong
	}
	for len(s.block)-s.at < n {
		if err := s.fill(); err == io.EOF && len(s.block) > s.at {
			return nil, io.ErrUnexpectedEOF
		} else if err != nil {
			return nil, err
		}
	}
	return s.take(n), nil
}

// AtEOF reports whether the input has ended. It may read to find out.
func (s *Scanner) AtEOF() (bool, error) {
	for s.at == len(s.block) {
		if err := s.fill(); err == io.EOF {
			return true, nil
		} else if err != nil {
			return false, err
		}
	}
	return false, nil
}

func (s *Scanner) take(n int) []byte {
	piece := s.block[s.at : s.at+n : s.at+n]
	s.at += n
	return piece
}

// fill reads more. When the current block is full, it uses a new one.
func (s *Scanner) fill() error {
	if s.err != nil {
		return s.err
	}
	if cap(s.block)-len(s.block) < minReadBytes {
		rest := s.block[s.at:]
		block := make([]byte, len(rest), max(blockBytes, 2*len(rest)+minReadBytes))
		copy(block, rest)
		s.block, s.at = block, 0
	}
	n, err := s.source.Read(s.block[len(s.block):cap(s.block)])
	s.block = s.block[:len(s.block)+n]
	if n > 0 {
		s.err = err
		return nil
	}
	if err == nil {
		return nil
	}
	s.err = err
	return err
}
