package replication

import (
	"encoding/binary"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/replication/internal/codec"
)

// Raft's requests between nodes, as payloads of the frames of package peer. All
// numbers are big-endian; a text is led by its length (uint8).
//
//	all        topic id                                      16 bytes
//	           partition                                     int32
//	           server ids of whom it is for, and from        texts
//	           term                                          uint64
//	append     index and term of the entry before            uint64 × 2
//	           commit index                                  uint64
//	           number of entries                             uint32
//	           each: term uint64, Raft's type uint8, whether its data follows
//	           behind those of all others (a batch, from its file) uint8,
//	           length of the data uint32, extensions (text)
//	           data of the entries of the first sort, then of the second
//	vote       last index and term uint64 × 2, uint8: 1 whatever leader is known,
//	           2 no vote is asked for (voteLeaves)
//	pre-vote   last index and term                           uint64 × 2
//	timeout now  nothing more
//	contact    heartbeats of many groups: for each what all requests begin with
//	install    index and term of the leader's snapshot       uint64 × 2
//	           or for a group without segments a part of the snapshot: last
//	           index and term, index of the configuration   uint64 × 3
//	           configuration (raft's msgpack), led by its length (uint32)
//	           length and CRC-32C of the whole state        uint32 × 2
//	           where in it the part begins                  uint32
//	           the part, led by its length (uint32)
//
// Answers:
//
//	append     term, last index uint64 × 2, flags uint8 (1 success, 2 no backoff)
//	vote, pre-vote, install   term uint64, granted or done uint8
//	           of a part of a snapshot: where the next one has to begin uint32
//	timeout now               nothing
//	contact    for each group uint8, 1 if the replica follows in that term
const (
	entryMinBytes = 8 + 1 + 1 + 4 + 1

	// maxAppendEntries and maxAppendBytes limit one append request. A single entry may be
	// larger.
	maxAppendEntries = 1024
	maxAppendBytes   = 4 << 20
)

// rpcHead is what all requests begin with.
type rpcHead struct {
	group    GroupID
	to, from raft.ServerID
	term     uint64
}

func (h rpcHead) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(h.from), Addr: []byte(h.from)}
}

func (h rpcHead) encode(b []byte) []byte {
	b = codec.AppendGroupID(b, h.group)
	b = codec.AppendText(b, h.to)
	b = codec.AppendText(b, h.from)
	return binary.BigEndian.AppendUint64(b, h.term)
}

func readHead(r *codec.Reader) rpcHead {
	return rpcHead{
		group: r.GroupID(), to: raft.ServerID(r.Text()), from: raft.ServerID(r.Text()), term: r.Term(),
	}
}

// encodeAppend writes an append request. If inFile says so, an entry is written without its
// data, which follows from its file.
func encodeAppend(b []byte, h rpcHead, a *raft.AppendEntriesRequest, inFile func(i int) (bytes int, ok bool)) []byte {
	b = h.encode(b)
	b = binary.BigEndian.AppendUint64(b, a.PrevLogEntry)
	b = binary.BigEndian.AppendUint64(b, a.PrevLogTerm)
	b = binary.BigEndian.AppendUint64(b, a.LeaderCommitIndex)
	b = binary.BigEndian.AppendUint32(b, uint32(len(a.Entries)))
	for i, l := range a.Entries {
		b = binary.BigEndian.AppendUint64(b, l.Term)
		b = append(b, byte(l.Type))
		if n, ok := inFile(i); ok {
			b = append(b, 1)
			b = binary.BigEndian.AppendUint32(b, uint32(n))
		} else {
			b = append(b, 0)
			b = binary.BigEndian.AppendUint32(b, uint32(len(l.Data)))
		}
		b = codec.AppendText(b, l.Extensions[:min(1, len(l.Extensions))])
	}
	for i, l := range a.Entries {
		if _, ok := inFile(i); !ok {
			b = append(b, l.Data...)
		}
	}
	return b
}

// decodeAppend reads the rest of an append request. The entries' data stays in the reader's
// bytes. stored has the entries whose data came from the sender's files.
func decodeAppend(r *codec.Reader, h rpcHead) (a *raft.AppendEntriesRequest, stored []*raft.Log, err error) {
	a = &raft.AppendEntriesRequest{RPCHeader: h.header(), Term: h.term}
	a.PrevLogEntry, a.PrevLogTerm, a.LeaderCommitIndex = r.Uint64(), r.Uint64(), r.Uint64()
	n := int(r.Uint32())
	if r.Err == nil && n > len(r.Rest)/entryMinBytes {
		r.Err = codec.ErrShort
	}
	if r.Err != nil {
		return nil, nil, r.Err
	}
	logs := make([]raft.Log, n)
	sizes := make([]struct {
		bytes  int
		inFile bool
	}, n)
	a.Entries = make([]*raft.Log, n)
	for i := range logs {
		l := &logs[i]
		a.Entries[i] = l
		l.Index = a.PrevLogEntry + 1 + uint64(i)
		l.Term = r.Uint64()
		l.Type = raft.LogType(r.Uint8())
		sizes[i].inFile = r.Uint8() != 0
		sizes[i].bytes = int(r.Uint32())
		if l.Extensions = r.Text(); len(l.Extensions) > 1 && r.Err == nil {
			r.Err = fmt.Errorf("entry %d has a kind of %d bytes", l.Index, len(l.Extensions))
		}
	}
	for _, inFile := range []bool{false, true} {
		for i := range logs {
			if sizes[i].inFile != inFile {
				continue
			}
			logs[i].Data = r.Take(sizes[i].bytes)
			if inFile {
				stored = append(stored, &logs[i])
			}
		}
	}
	if err := r.End(); err != nil {
		return nil, nil, err
	}
	for i := range logs {
		if logs[i].Type == raft.LogConfiguration {
			if err := checkConfiguration(logs[i].Data); err != nil {
				return nil, nil, err
			}
		}
	}
	return a, stored, nil
}

// checkConfiguration refuses bytes over which raft would panic.
func checkConfiguration(b []byte) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("configuration: %v", p)
		}
	}()
	_ = raft.DecodeConfiguration(b)
	return nil
}

func encodeAppendResponse(resp *raft.AppendEntriesResponse) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 17), resp.Term)
	b = binary.BigEndian.AppendUint64(b, resp.LastLog)
	flags := byte(0)
	if resp.Success {
		flags |= 1
	}
	if resp.NoRetryBackoff {
		flags |= 2
	}
	return append(b, flags)
}

func decodeAppendResponse(b []byte, h rpcHead, resp *raft.AppendEntriesResponse) error {
	r := codec.NewReader(b)
	resp.RPCHeader = answerHeader(h)
	resp.Term, resp.LastLog = r.Term(), r.Uint64()
	flags := r.Uint8()
	resp.Success, resp.NoRetryBackoff = flags&1 != 0, flags&2 != 0
	return r.End()
}

// answerHeader returns the header for an answer to a request with that head.
func answerHeader(h rpcHead) raft.RPCHeader {
	return rpcHead{from: h.to}.header()
}

func encodeVerdict(term uint64, yes bool) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, 9), term)
	if yes {
		return append(b, 1)
	}
	return append(b, 0)
}

func decodeVerdict(b []byte) (term uint64, yes bool, err error) {
	r := codec.NewReader(b)
	term, yes = r.Term(), r.Uint8() != 0
	return term, yes, r.End()
}
