package queue

import (
	"io"
	"slices"

	"github.com/fanfold/fanfold/internal/queue/spill"
)

// parkedPageBytes is how much memory it takes to read parked bytes.
const parkedPageBytes = 32 << 10

// Parked is bytes that wait in the node's scratch file instead of in memory. Their space is freed when nothing refers to them.
type Parked struct{ pages []*spill.Page }

// Park copies b to the scratch file. It returns nil if that file cannot be written, which the node logs.
func (s *Service) Park(b []byte) *Parked {
	parked := &Parked{}
	for part := range slices.Chunk(b, parkedPageBytes) {
		page := s.Store.pages.PutInFile(part)
		if page == nil {
			return nil
		}
		parked.pages = append(parked.pages, page)
	}
	return parked
}

// CopyTo writes the bytes to w.
func (p *Parked) CopyTo(w io.Writer) error {
	var buf []byte
	for _, page := range p.pages {
		part, err := page.Read(&buf)
		if err != nil {
			return err
		}
		if _, err := w.Write(part); err != nil {
			return err
		}
	}
	return nil
}
