package sharehub

import (
	"hash/maphash"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol/record"
)

// checkSeed is random, so that nobody can construct two keys with the same hashes. The hashes are never stored.
var checkSeed = maphash.MakeSeed()

// readUpdate notes the record whose key was added to b last, if it takes part in replacement. Its delay has been read.
// An empty key is usually an unset variable, so it counts as none.
func readUpdate(b *share.Read, h *record.Header, r *record.Record) {
	if len(r.Key) == 0 || slices.ContainsFunc(r.Headers, marksOlderJob) {
		return
	}
	u := share.Update{
		Keyed:     b.Keys[len(b.Keys)-1],
		Check:     maphash.Bytes(checkSeed, r.Key),
		Published: min(max(h.RecordTimestamp(r), 0), latestTimestamp),
	}
	if n := len(b.Later); n > 0 && b.Later[n-1].Offset == u.Offset {
		u.Due = b.Later[n-1].NotBefore.UnixMilli()
	}
	b.Updates = append(b.Updates, u)
}

// marksOlderJob reports whether a header belongs to a dead letter or a redriven copy. Such a record is older than its
// offset suggests, and a copy is in the log before its state is marked. A client that forges these headers only exempts
// its own job.
func marksOlderJob(h record.RecordHeader) bool {
	switch string(h.Key) {
	case queuewire.DeadTopic, queuewire.HeaderRedriven, queuewire.HeaderOrigin:
		return true
	}
	return false
}
