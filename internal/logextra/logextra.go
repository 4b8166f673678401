// Package logextra has the calls of package log that are not part of that package's public API.
// Other programs can import log, so a method that was added there could never be removed.
// Log.Internal returns these calls.
package logextra

// Announcer tells the write-ahead log about a log's coming writes, so that they can share a sync with
// those of other logs. Announcements are hints: a wrong one costs a short wait, and never affects durability.
// The methods do not wait for the disk.
type Announcer interface {
	// Announce reports that entries of this total size are about to be appended and synced.
	Announce(bytes int)
	// AnnounceBacklog reports that more entries will be appended as soon as the current write is durable.
	// The next call of Announce cancels it.
	AnnounceBacklog()
}
