package election

import (
	"encoding/binary"
	"time"

	"github.com/fanfold/fanfold/replication/internal/codec"
)

// Report is the state of one replica. Nodes tell each other these states if a group has no
// leader:
//
//	group       topic id 16 bytes, partition int32
//	flags       uint8
//	term        uint64   that the replica has voted in, or led
//	last term, last   uint64 × 2   of its newest entry
//
// A survey has flags (uint8; 1: reports on the same groups are wanted) and the number of
// reports (uint32), and then the reports.
type Report struct {
	Group          codec.GroupID
	Flags          reportFlags
	Term           uint64
	lastTerm, last uint64

	at time.Time // when it came in
}

type reportFlags uint8

const (
	ReportHere       reportFlags = 1 << iota // the replica runs
	ReportLeaderless                         // it knows no living leader
	reportLeads                              // it leads, in its term
	reportStands                             // it stands for election, or is about to
	reportMayStand                           // it may stand
	reportOpening                            // its node is still opening replicas or is demoted, so others stand first
)

// Has reports whether a flag is set.
func (f reportFlags) Has(flag reportFlags) bool { return f&flag != 0 }

const reportBytes = codec.GroupIDBytes + 1 + 3*8

// Survey is a frame of reports.
type Survey struct {
	Asks    bool
	Reports []Report
}

// Encode writes a Survey.
func (s Survey) Encode() []byte {
	b := make([]byte, 1, 1+4+len(s.Reports)*reportBytes)
	if s.Asks {
		b[0] = 1
	}
	b = binary.BigEndian.AppendUint32(b, uint32(len(s.Reports)))
	for _, r := range s.Reports {
		b = append(codec.AppendGroupID(b, r.Group), byte(r.Flags))
		b = codec.AppendUint64s(b, r.Term, r.lastTerm, r.last)
	}
	return b
}

// DecodeSurvey reads what Encode wrote.
func DecodeSurvey(b []byte) (Survey, error) {
	r := codec.NewReader(b)
	s := Survey{Asks: r.Uint8() == 1}
	n := r.Count(reportBytes)
	if r.Err != nil {
		return Survey{}, r.Err
	}
	s.Reports = make([]Report, n)
	for i := range s.Reports {
		s.Reports[i] = Report{
			Group: r.GroupID(), Flags: reportFlags(r.Uint8()),
			Term: r.Term(), lastTerm: r.Uint64(), last: r.Uint64(),
		}
	}
	return s, r.End()
}

// Resigned is a group, and the last term in which the sender led it. A frame has their
// number (uint32), then the group and the term (uint64) of each.
type Resigned struct {
	group codec.GroupID
	Term  uint64
}

// EncodeResigned writes a frame of resignations.
func EncodeResigned(list []Resigned) []byte {
	b := binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(list)*(codec.GroupIDBytes+8)), uint32(len(list)))
	for _, r := range list {
		b = binary.BigEndian.AppendUint64(codec.AppendGroupID(b, r.group), r.Term)
	}
	return b
}

// DecodeResigned reads what EncodeResigned wrote.
func DecodeResigned(b []byte) ([]Resigned, error) {
	r := codec.NewReader(b)
	n := r.Count(codec.GroupIDBytes + 8)
	if r.Err != nil {
		return nil, r.Err
	}
	list := make([]Resigned, n)
	for i := range list {
		list[i] = Resigned{r.GroupID(), r.Term()}
	}
	return list, r.End()
}
