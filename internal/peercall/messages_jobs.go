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

// AwaitJobRequest waits for the end of the job at an offset.
type AwaitJobRequest struct {
	Key
	Offset     int64
	WaitMillis int64
}

func (q AwaitJobRequest) pack() frame {
	return frame{key: q.Key, offset: q.Offset, millis: q.WaitMillis}
}

func (AwaitJobRequest) unpack(f frame) AwaitJobRequest {
	return AwaitJobRequest{Key: f.key, Offset: f.offset, WaitMillis: f.millis}
}

// FindResultRequest asks for the result of the job at an offset of JobTopic. Key is the results partition.
type FindResultRequest struct {
	Key
	JobTopic [16]byte
	Offset   int64
}

func (q FindResultRequest) pack() frame {
	return frame{key: q.Key, offset: q.Offset, body: q.JobTopic[:]}
}

func (FindResultRequest) unpack(f frame) FindResultRequest {
	q := FindResultRequest{Key: f.key, Offset: f.offset}
	copy(q.JobTopic[:], f.body)
	return q
}
