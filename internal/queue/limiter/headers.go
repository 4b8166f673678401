package limiter

import (
	"errors"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/protocol/record"
)

// errEmptyID says why a record's id cannot be read.
var errEmptyID = errors.New("the header " + queuewire.HeaderID + " is empty")

// ReadID returns the id by which a queue finds the duplicates of a record, or nil. Dead letters and
// redriven copies have none, because each stands for a job that exists already. Of several headers
// with one name, the last counts.
func ReadID(headers []record.RecordHeader) (id []byte, err error) {
	own := false
	for _, h := range headers {
		switch string(h.Key) {
		case queuewire.DeadTopic, queuewire.HeaderRedriven:
			return nil, nil
		case queuewire.HeaderID:
			id, own = h.Value, true
		case queuewire.HeaderEventID:
			if !own {
				id = h.Value
			}
		}
	}
	switch {
	case len(id) > 0:
		return id, nil
	case own:
		return nil, errEmptyID
	}
	return nil, nil
}
