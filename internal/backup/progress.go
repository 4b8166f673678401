package backup

import "sync/atomic"

// Progress shows how far a long call is. The zero value is ready for use.
type Progress struct {
	Done, Total atomic.Int64 // bytes
	// Note, if set, is told why the call waits or begins again.
	Note func(format string, args ...any)
}

func (p *Progress) note(format string, args ...any) {
	if p.Note != nil {
		p.Note(format, args...)
	}
}
