package replication

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"runtime"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/lock"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol/record"
)

// store is the raft.LogStore of one Raft instance, over the partition's log.
//
// Raft sees the kind of a stored command (1 byte) in its Extensions. On the way into the
// log, Extensions may also have the token of a proposal of this replica, or say that a
// leader's batch was checked. These two are never stored or sent.
type store struct {
	g     *Group
	log   *log.Log
	trans *transport // of the same instance; nil in a store without raft

	writing   atomic.Bool // the leader's StoreLogs is running
	unwritten unwritten

	broken chan struct{} // closed when the instance fails
	due    atomic.Uint64 // newest stored index that raft will pass to its FSM

	last atomic.Pointer[log.EntryInfo] // see entryAt

	// truncateMu prevents a truncation between choosing a segment boundary and removing the
	// entries before it. The boundary is an offset, and after a truncation a new segment can start
	// at the same offset with a later index, so entries above the snapshot would be removed.
	truncateMu lock.Mutex

	// The rest is used by raft's main goroutine only.
	entries []log.Entry // reused for each call
	tokens  []*proposal // reused for each call, one for each entry
	rolls   uint64      // number of rolls of the log when a snapshot was last requested
	cut     bool        // entries were deleted after the last ones were stored
	fed     bool        // the log has entries, and this is noted durably
}

func newStore(g *Group, l *log.Log) *store {
	return &store{g: g, log: l, broken: make(chan struct{}), rolls: l.Rolls()}
}

// FirstIndex returns 0 if the log has no entry: it never had one, or all were removed after
// a snapshot.
func (s *store) FirstIndex() (uint64, error) {
	endAgeGauge()
	first := s.log.First()
	if last, _ := s.log.Last(); last < first {
		return 0, nil
	}
	return first, nil
}

// endAgeGauge ends the goroutine that raft starts for each leader to report the age of the oldest
// entry, if that is who called FirstIndex. It cannot be turned off, and nobody reads its gauge. It
// would read the log every ten seconds, so the files of an idle partition would never be closed.
// Raft does not wait for it, and it holds nothing.
func endAgeGauge() {
	var callers [1]uintptr
	runtime.Callers(3, callers[:]) // skips Callers, endAgeGauge and FirstIndex
	if frame, _ := runtime.CallersFrames(callers[:]).Next(); frame.Function == "github.com/hashicorp/raft.oldestLog" {
		runtime.Goexit()
	}
}

// LastIndex returns 0 if the log has no entry. Raft reads the last entry when it starts. If
// there is none, it goes on after its snapshot.
func (s *store) LastIndex() (uint64, error) {
	last, _ := s.log.Last()
	if last < s.log.First() {
		return 0, nil
	}
	return last, nil
}

// GetLog fills l with the entry at index. It does not read the bytes of a batch. Raft asks
// for every entry when it starts, because it looks for configurations, and once more when
// the entry is committed. raft.ErrLogNotFound is returned unwrapped, because raft compares
// it by identity. Raft panics on most other errors, so those end its goroutine.
func (s *store) GetLog(index uint64, l *raft.Log) error {
	kind, term, err := s.log.KindAt(index)
	var data []byte
	if err == nil && kind != KindBatch {
		var info log.EntryInfo
		info, err = s.entryAt(index, term)
		kind, term, data = info.Kind, info.Term, info.Data
	}
	if errors.Is(err, log.ErrNotFound) {
		return s.entryBefore(index, l)
	}
	if errors.Is(err, log.ErrClosed) {
		return err // raft's metrics may ask for an entry beyond the end
	}
	if err != nil {
		s.end(fmt.Errorf("read entry %d: %w", index, err))
	}
	l.Index, l.Term, l.Type, l.Data = index, term, raftType(kind), data
	if l.Type == raft.LogCommand {
		l.Extensions = []byte{byte(kind)}
	}
	return nil
}

// entryAt reads an entry that is no batch. It remembers the log's last one if that is small. A leader
// asks for it with every idle append, which would open the files of an idle partition.
func (s *store) entryAt(index, term uint64) (log.EntryInfo, error) {
	const small = 256 // bytes
	if known := s.last.Load(); known != nil && known.Index == index && known.Term == term {
		return *known, nil
	}
	info, err := s.log.Entry(index)
	if last, _ := s.log.Last(); err == nil && index == last && len(info.Data) <= small && !s.g.lone.Load() {
		s.last.Store(new(info))
	}
	return info, err
}

// entryBefore fills l with the entry before the log's first one. Only its term is known,
// which raft compares with that of a leader's entry. It is never sent (extend). Entry 1 is
// never described in this way, because raft may ask for it in order to send it.
func (s *store) entryBefore(index uint64, l *raft.Log) error {
	if index < 2 || index+1 != s.log.First() {
		return raft.ErrLogNotFound
	}
	before, _ := s.log.TermStarts()
	if index+1 != s.log.First() {
		return raft.ErrLogNotFound
	}
	l.Index, l.Term, l.Type = index, before, raft.LogNoop
	return nil
}

// batchAt describes the batch that raft has as l. batch is false if l is no batch.
func (s *store) batchAt(l *raft.Log) (info log.EntryInfo, batch bool, err error) {
	if l.Type != raft.LogCommand || len(l.Extensions) != 1 || log.Kind(l.Extensions[0]) != KindBatch {
		return info, false, nil
	}
	info, err = s.log.Entry(l.Index)
	var damage *log.CorruptionError
	switch {
	case errors.Is(err, log.ErrNotFound), err == nil && info.Term != l.Term: // it was removed meanwhile
		err = raft.ErrLogNotFound
	case errors.As(err, &damage):
		s.end(fmt.Errorf("read entry %d: %w", l.Index, err))
	}
	return info, true, err
}

// extend fills up an append request, within its limits. It adds entries that were stored
// after raft had built the request.
func (s *store) extend(a *raft.AppendEntriesRequest) (p payload, err error) {
	bytes := 0
	var end log.EntryInfo // of the last batch
	for i := 0; i < maxAppendEntries && bytes < maxAppendBytes; i++ {
		if i == len(a.Entries) {
			last, _ := s.log.Last()
			index := a.PrevLogEntry + 1 + uint64(i)
			if index > last {
				break
			}
			l := new(raft.Log)
			if err = s.GetLog(index, l); err != nil {
				p.release()
				return payload{}, err
			}
			a.Entries = append(a.Entries, l)
		}
		place, batch, err := s.batchAt(a.Entries[i])
		if err != nil {
			p.release()
			return payload{}, err
		}
		if !batch {
			bytes += len(a.Entries[i].Data)
			p.sizes = append(p.sizes, -1)
			continue
		}
		if bytes > 0 && bytes+place.Bytes > maxAppendBytes {
			break
		}
		r, err := s.log.BatchRange(place)
		if errors.Is(err, log.ErrNotFound) {
			err = raft.ErrLogNotFound
		}
		if err != nil {
			p.release()
			return payload{}, err
		}
		end = place
		bytes += place.Bytes
		p.bytes += place.Bytes
		p.sizes = append(p.sizes, place.Bytes)
		if n := len(p.files); n > 0 {
			if joined, ok := p.files[n-1].Join(r); ok {
				p.files[n-1] = joined
				continue
			}
		}
		p.files = append(p.files, r)
	}
	a.Entries = a.Entries[:len(p.sizes)]
	if len(a.Entries) > 0 && a.Entries[0].Index < s.log.First() {
		// The entry was removed while raft built the request. What raft has of it may be
		// the stand-in from entryBefore.
		p.release()
		return payload{}, raft.ErrLogNotFound
	}
	p.end, _ = s.log.Last()
	if end.Bytes > 0 {
		p.lacks = s.log.BytesBehind(end.Segment, end.Position+int64(end.Bytes))
	}
	return p, nil
}

func (p *payload) release() {
	for _, r := range p.files {
		r.Release()
	}
	p.files = nil
}

func (s *store) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs writes and syncs entries that this replica proposed as leader, or that a leader
// sent. If that fails, it does not return: raft's goroutine ends.
func (s *store) StoreLogs(logs []*raft.Log) error {
	if logs[0].AppendedAt.IsZero() { // a leader sets this time; it is never sent
		return s.storeSent(logs)
	}
	s.writing.Store(true)
	defer s.clear()
	before, _ := s.log.Last()
	offset := s.log.EndOffset()
	err := s.takeProposals(logs)
	entries, tokens := s.entries, s.tokens
	if err == nil {
		err = s.write(entries, s.log.AppendLeader, s.syncAndReplicate)
	}
	s.unwritten.written()
	if err != nil {
		s.g.fail(s, err)
		s.drop(tokens, err)
		runtime.Goexit()
	}
	forget(logs)
	s.stored(entries, tokens, before, offset)
	return nil
}

// takeProposals fills s.entries and s.tokens for a leader's write. It holds the lock throughout, so that giveUp finds
// each proposal either in the queue or in s.unwritten.
func (s *store) takeProposals(logs []*raft.Log) error {
	s.unwritten.Lock()
	defer s.unwritten.Unlock()
	s.entries = s.entries[:0]
	s.tokens = s.tokens[:0]
	for _, l := range logs {
		e, token, err := s.entry(l)
		if err != nil {
			return err
		}
		s.entries = append(s.entries, e)
		s.tokens = append(s.tokens, token)
	}
	s.unwritten.proposals = s.tokens
	return nil
}

func batchBytes(entries []log.Entry) (bytes int64) {
	for i := range entries {
		if entries[i].Kind == log.KindBatch {
			bytes += int64(len(entries[i].Data))
		}
	}
	return bytes
}

// forget drops the bytes of commands that are in the log. Raft keeps a leader's proposals
// until they are committed, but only needs index, term and type. It asks the store for what
// it sends or applies.
func forget(logs []*raft.Log) {
	for _, l := range logs {
		if l.Type == raft.LogCommand {
			l.Data, l.Extensions = nil, nil // the Extensions are part of the proposal
		}
	}
}

// storeSent writes and syncs the bytes that a leader sent, without changing them.
func (s *store) storeSent(logs []*raft.Log) error {
	if last, _ := s.log.Last(); logs[0].Index <= last {
		// DeleteRange has not removed what a snapshot covers. So a majority lost this entry
		// and went on without it. This can happen if writes are not synced at once.
		s.end(fmt.Errorf("%w: its snapshot covers entry %d, and the leader of term %d has another one in its place", ErrReplicaLost, logs[0].Index, logs[0].Term))
	}
	entries := s.entries[:0]
	for _, l := range logs {
		kind, err := kindOf(l)
		if err != nil {
			s.end(err)
		}
		entries = append(entries, log.Entry{Index: l.Index, Term: l.Term, Kind: kind, Data: l.Data, Verified: verified(l)})
	}
	s.entries = entries
	defer s.clear()
	if err := s.write(entries, s.log.AppendFollower, s.log.Sync); err != nil {
		s.end(err)
	}
	if !s.fed { // must be done before the leader hears that this replica has them
		if err := s.g.noteFed(); err != nil {
			s.end(err)
		}
		s.fed = true
	}
	if s.cut {
		s.cut = false
		s.g.configurationCut()
	}
	for _, e := range entries {
		if e.Kind == KindConfiguration {
			s.g.observeConfiguration(e.Data)
		}
	}
	s.due.Store(entries[len(entries)-1].Index)
	s.g.wrote(s)
	return nil
}

// write appends entries, and syncs them if the topic's flush policy asks for it.
func (s *store) write(entries []log.Entry, appendTo func([]log.Entry) error, syncLog func() error) error {
	if s.g.failed(s) {
		return errReplicaFailed
	}
	s.g.candidate.beginWrite()
	defer s.g.candidate.endWrite()
	if err := appendTo(entries); err != nil {
		return fmt.Errorf("append: %w", err)
	}
	s.g.written.Add(batchBytes(entries))
	if !s.g.syncDue(s, entries) {
		return nil
	}
	if err := syncLog(); err != nil {
		return fmt.Errorf("sync: %w", err)
	}
	return nil
}

// syncAndReplicate syncs a leader's log, while the followers write and sync their copies (transport_early.go).
func (s *store) syncAndReplicate() error {
	if s.trans != nil && !s.g.lone.Load() {
		index, term := s.log.Last()
		s.trans.sendDuringSync(logPosition{index, term})
		defer s.trans.endSync()
	}
	return s.log.Sync()
}

// drop fails proposals that were taken from the queue and not stored here. Followers may have them, and commit them.
func (s *store) drop(tokens []*proposal, err error) {
	for _, p := range tokens {
		if p != nil && p.request != nil {
			s.g.cfg.Machine.Dropped(p.request, err)
		}
	}
}

// clear removes references to requests' bytes from the slices that are reused.
func (s *store) clear() {
	clear(s.entries)
	clear(s.tokens)
}

// end marks the replica as failed and ends raft's main goroutine.
func (s *store) end(err error) {
	s.g.fail(s, err)
	runtime.Goexit()
}

// entry turns an entry of raft into one of the log. A proposal whose term is over becomes a
// void entry.
func (s *store) entry(l *raft.Log) (log.Entry, *proposal, error) {
	kind, err := kindOf(l)
	if err != nil {
		return log.Entry{}, nil, err
	}
	if l.Term > math.MaxInt32 {
		return log.Entry{}, nil, fmt.Errorf("term %d does not fit a leader epoch", l.Term)
	}
	e := log.Entry{Index: l.Index, Term: l.Term, Kind: kind, Data: l.Data}
	if l.Type != raft.LogCommand {
		return e, nil, nil
	}
	p, err := s.g.takeProposal(l.Extensions)
	if err != nil {
		return log.Entry{}, nil, err
	}
	if p.term != l.Term {
		e.Kind, e.Data = KindVoid, nil
	}
	return e, p, nil
}

// stored tells the machine what is durable. If that makes the entries committed, it applies
// them too. Then it gives the next proposals to raft. before and offset say where the log
// ended before these entries.
func (s *store) stored(entries []log.Entry, tokens []*proposal, before uint64, offset int64) {
	g := s.g
	g.applyMu.Lock()
	// With one voter, its own durable log is the majority. All earlier entries must have
	// been applied already, or else the order would be lost.
	short := g.lone.Load() && g.appliedIndex.Load() >= before
	for i, e := range entries {
		if e.Kind == KindConfiguration {
			g.observeConfiguration(e.Data)
			short = short && g.lone.Load()
		}
		info := infoOf(e, offset)
		offset = info.NextOffset()
		if p := tokens[i]; p != nil {
			g.noteStored(p.seq, e.Index)
		}
		request := s.tell(info, tokens[i])
		if t := raftType(e.Kind); t == raft.LogCommand || t == raft.LogConfiguration {
			s.due.Store(e.Index)
		}
		if short {
			g.apply(info, request)
		} else if request != nil && !g.await(e.Index, e.Term, len(e.Data), request) {
			g.cfg.Machine.Dropped(request, ErrNotLeader)
		}
	}
	g.show()
	g.applyMu.Unlock()
	s.writing.Store(false)
	g.wrote(s)
}

// tell gives the machine the result of storing p, and returns the request to pass to Apply.
func (s *store) tell(info log.EntryInfo, p *proposal) any {
	switch {
	case p == nil || p.request == nil:
		return nil
	case info.Kind == KindVoid:
		s.g.cfg.Machine.Dropped(p.request, ErrTermOver)
		return nil
	}
	s.g.cfg.Machine.Stored(info, p.request)
	return p.request
}

// infoOf describes an entry that was just written at offset.
func infoOf(e log.Entry, offset int64) log.EntryInfo {
	info := log.EntryInfo{Index: e.Index, Term: e.Term, Kind: e.Kind, OffsetAt: offset, Bytes: len(e.Data)}
	if e.Kind == KindBatch {
		// The batch was checked before it was proposed.
		if info.Header, _ = record.ParseHeader(e.Data); info.Header.IsControl() {
			info.Data = e.Data[record.HeaderBytes:]
		}
	} else {
		info.Data = e.Data
	}
	return info
}

// DeleteRange is called by raft in two cases. Raft removes a prefix that a snapshot covers:
// nothing is done then, because retention decides about the files. And raft removes a
// suffix that another leader's log replaces: the log is truncated.
func (s *store) DeleteRange(lo, hi uint64) error {
	last, _ := s.log.Last()
	if hi < last || lo <= s.g.snapshotIndex.Load() {
		return nil
	}
	s.truncateMu.Lock()
	defer s.truncateMu.Unlock()
	if err := s.log.Truncate(lo); err != nil {
		s.end(fmt.Errorf("truncate from entry %d: %w", lo, err))
	}
	s.cut = true
	return nil
}

// putToken numbers a proposal on its way through raft.
func putToken(ext []byte, kind log.Kind, seq uint64) []byte {
	ext = append(ext, byte(kind))
	return binary.BigEndian.AppendUint64(ext, seq)
}
