package peercall

import "encoding/binary"

// The calls about single jobs.

// JobsRequest asks for the states of jobs.
type JobsRequest struct {
	Key
	Offsets []int64
}

func (q JobsRequest) pack() frame {
	f := frame{key: q.Key}
	for _, offset := range q.Offsets {
		f.body = binary.BigEndian.AppendUint64(f.body, uint64(offset))
	}
	return f
}

func (JobsRequest) unpack(f frame) JobsRequest {
	q := JobsRequest{Key: f.key}
	for b := f.body; len(b) >= 8; b = b[8:] {
		q.Offsets = append(q.Offsets, int64(binary.BigEndian.Uint64(b)))
	}
	return q
}

// ChangeJobRequest cancels a job, or sets its time.
type ChangeJobRequest struct {
	Key
	Offset      int64
	Action      string
	AtMillis    int64 // since 1970; 0: after the delay
	DelayMillis int64
}

func (q ChangeJobRequest) pack() frame {
	return frame{key: q.Key, offset: q.Offset, number: q.AtMillis, millis: q.DelayMillis, body: []byte(q.Action)}
}

func (ChangeJobRequest) unpack(f frame) ChangeJobRequest {
	return ChangeJobRequest{f.key, f.offset, string(f.body), f.number, f.millis}
}

// HistoriesRequest has the histories of some jobs.
type HistoriesRequest struct {
	Key
	Histories []byte // as package queue encodes them
}

func (q HistoriesRequest) pack() frame { return frame{key: q.Key, body: q.Histories} }

func (HistoriesRequest) unpack(f frame) HistoriesRequest { return HistoriesRequest{f.key, f.body} }
