package shard

import (
	"context"
	"fmt"

	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
)

// follow replays what is committed. When nothing is left and this replica leads, the
// machine starts to step.
func (s *core) follow(ctx context.Context) error {
	replica := s.cfg.Replica
	var buf []byte // often there is little to read, or nothing
	for ctx.Err() == nil {
		// The order matters: when a leader serves, everything that an earlier leader wrote
		// is below its high watermark.
		serving, epoch := replica.Serving(), replica.LeaderEpoch()
		s.mu.Lock()
		start := replica.LogStartOffset()
		if replica.Jumps() != s.mu.jumps || s.mu.next > 0 && s.mu.next < start {
			s.reset() // the machine may have records that were deleted meanwhile
		}
		s.mu.next = max(s.mu.next, start)
		next := s.mu.next
		if next >= replica.HighWatermark() {
			switch now := s.now(); {
			case !serving:
			case epoch == s.mu.epoch && now.Before(s.mu.pausedUntil):
				s.arm(now, s.mu.pausedUntil)
			default:
				s.lead(epoch)
			}
			s.mu.Unlock()
			return nil
		}
		s.mu.Unlock()
		var err error
		if buf, err = s.replayFrom(next, buf); err != nil && next >= replica.LogStartOffset() {
			return err
		}
	}
	return ctx.Err()
}

// readBytes is how much of the log is read at a time. A single larger batch is read as a
// whole.
const readBytes = 256 << 10

// replayFrom replays up to readBytes of the log from offset on. It reads into buf, and returns the
// buffer for reuse.
func (s *core) replayFrom(offset int64, buf []byte) ([]byte, error) {
	r := s.cfg.Replica.Read(partition.FetchRequest{
		Offset: offset, MaxBytes: readBytes, AtLeastOne: true, CurrentLeaderEpoch: -1, LastFetchedEpoch: -1,
	})
	defer r.Records.Release()
	if r.Err != nil {
		return buf, r.Err
	}
	n := r.Records.Len()
	if n == 0 {
		return buf, fmt.Errorf("nothing to read at offset %d below the high watermark %d", offset, r.HighWatermark)
	}
	if cap(buf) < n {
		buf = make([]byte, 0, n)
	}
	buf = buf[:n]
	if _, err := r.Records.ReadAt(buf, 0); err != nil {
		return buf, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for rest := buf; len(rest) > 0; {
		h, err := record.ParseHeader(rest)
		if err != nil {
			return buf, err
		}
		data := rest[:min(h.Bytes(), len(rest))]
		if h, err = record.Verify(data); err != nil {
			return buf, err
		}
		s.replay(&h, data)
		s.mu.next = h.NextOffset()
		rest = rest[len(data):]
	}
	return buf, nil
}

// replay passes the records of a batch to the machine. A record that the machine does not
// understand is skipped and logged, so that one broken record does not make the whole partition
// unavailable. The caller holds mu.
func (s *core) replay(h *record.Header, data []byte) {
	for r, err := range record.Records(data, record.Limits{}) {
		if err == nil {
			err = s.mu.machine.Replay(h, r)
		}
		if err != nil {
			s.cfg.Logger.Error("a record could not be read, and is skipped", "batch", h.BaseOffset, "error", err)
		}
	}
}
