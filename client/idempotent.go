package client

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// Store remembers which messages were handled.
type Store interface {
	// Once calls work, unless it has returned nil for that id before. If another call works on
	// the same id, it waits or returns an error.
	Once(ctx context.Context, id string, work func(context.Context) error) error
}

// Idempotent returns a handler that runs once for each message, even if the message comes again
// or was published twice with the same ID. An ID counts within its topic, and within the source of
// an event. Messages without an ID are told apart by their place in the topic. Groups do not disturb
// each other. A handler that fails runs again, and so does one that has called Nack or Reject.
// A message that a mirror has copied from another cluster is still the same message.
//
// The ID may come from any library or protocol. Only the deduplication id of an SQS or SNS FIFO message does not
// count, because other messages may have it too: after five minutes, or in another message group.
func Idempotent(store Store, handler Handler) Handler {
	_, inMemory := store.(*MemoryStore)
	return func(ctx context.Context, m *Message) error {
		m.pendingResult().withdraw() // a skipped repeat must not replace the result of the run that did the work
		topicIDs, err := m.topicIDs(ctx)
		if err != nil {
			return err
		}
		marks := m.marks(topicIDs, !inMemory)
		for _, earlier := range marks[1:] {
			if handled, err := marked(ctx, store, earlier); handled || err != nil {
				return err
			}
		}
		givenBack := false
		err = store.Once(ctx, marks[0], func(ctx context.Context) error {
			m.pendingResult().start()
			err := handler(ctx, m)
			if givenBack = err == nil && (m.givenBack() || m.isUndone()); givenBack {
				return errNoMark
			}
			return err
		})
		if givenBack {
			return nil
		}
		return err
	}
}

// errNoMark keeps a store from noting an id.
var errNoMark = errors.New("the message is not done")

// marked reports whether a store has noted an id.
func marked(ctx context.Context, store Store, id string) (bool, error) {
	unknown := false
	err := store.Once(ctx, id, func(context.Context) error {
		unknown = true
		return errNoMark
	})
	if unknown {
		return false, nil
	}
	return err == nil, err
}

// givenBack reports whether the message was released, snoozed or rejected.
func (m *Message) givenBack() bool {
	if m.in == nil || m.in.state.Load() < decided {
		return false
	}
	said := m.in.verdict().kind
	return said == release || said == snooze || said == reject
}

// lastingID returns the id that tells a message from all others of its topic, or "".
func (m *Message) lastingID() string {
	id := m.Envelope().ID
	if id == m.Header(queuewire.HeaderID) && m.isFromSQS(id) {
		return ""
	}
	return id
}

// isFromSQS reports whether the SQS or SNS gateway has published a message with that id. Fanfold 0.5 left no mark
// on the message of an anonymous sender, so there only a content hash gives it away.
func (m *Message) isFromSQS(id string) bool {
	if slices.ContainsFunc(m.Headers, func(h Header) bool { return h.Key == queuewire.HeaderSQSSender }) {
		return true
	}
	return len(id) == 2*sha256.Size && m.contentType() == nil && id == fmt.Sprintf("%x", sha256.Sum256(m.Value))
}

// markFor returns what a store notes for a message with that id: its group, and a hash, so that the mark fits into
// any column. Without an id, the message's position counts.
func (m *Message) markFor(id string, topicID [16]byte) string {
	var name []byte
	if id != "" {
		name = fmt.Appendf(nil, "id %q %q %q", m.Topic, m.Envelope().Source, id)
	} else { // after a restore from a backup, only the timestamp tells two messages apart
		name = fmt.Appendf(nil, "place %q %x %d %d %d", m.Topic, topicID, m.Partition, m.Offset, m.Time.UnixMilli())
	}
	sum := sha256.Sum256(name)
	return fmt.Sprintf("%s#%x", m.markPrefix(), sum[:16])
}

func (m *Message) markPrefix() string {
	if m.in == nil {
		return ""
	}
	return m.in.source.group() + "/"
}

// marks returns the mark to store for a message, followed by the others that a store may have for it: from the
// clusters that it was mirrored from, and with earlierReleases from those of the library.
func (m *Message) marks(topicIDs [][16]byte, earlierReleases bool) (marks []string) {
	for _, topicID := range topicIDs {
		found := []string{m.markFor(m.lastingID(), topicID)}
		if earlierReleases {
			found = append(found, m.earlierMarks(topicID)...)
		}
		for _, mark := range found {
			if !slices.Contains(marks, mark) {
				marks = append(marks, mark)
			}
		}
	}
	return marks
}

// earlierMarks returns what earlier releases of the library have noted for a message.
// They took the ID only from the ce_id header, and the first of them did not hash it.
func (m *Message) earlierMarks(topicID [16]byte) []string {
	earlier := *m
	if m.in != nil && m.ID == idOf(m.Headers) { // otherwise the program has set the ID
		earlier.ID = m.Header(headerID)
	}
	unhashed := m.markPrefix() + earlier.ID
	if earlier.ID == "" {
		unhashed += fmt.Sprintf("%s/%d/%d", m.Topic, m.Partition, m.Offset)
	}
	return []string{unhashed, m.markFor(earlier.Envelope().ID, topicID)}
}

// MemoryStore remembers messages in this process. It knows nothing about those that were handled
// before a restart, or by other processes.
type MemoryStore struct {
	most int
	mu   struct {
		sync.Mutex
		known map[string]chan struct{} // closed when the work is over
		order []string                 // of those that are done, the oldest first
	}
}

// NewMemoryStore returns a store that remembers so many messages.
func NewMemoryStore(most int) *MemoryStore {
	s := &MemoryStore{most: max(most, 1)}
	s.mu.known = map[string]chan struct{}{}
	return s
}

// Once implements [Store]. It waits while another call works on the same id.
func (s *MemoryStore) Once(ctx context.Context, id string, work func(context.Context) error) error {
	over := make(chan struct{})
	for {
		s.mu.Lock()
		other, known := s.mu.known[id]
		if !known {
			s.mu.known[id] = over
		}
		s.mu.Unlock()
		if !known {
			break
		}
		select {
		case <-other:
		case <-ctx.Done():
			return ctx.Err()
		}
		s.mu.Lock()
		done := s.mu.known[id] == other
		s.mu.Unlock()
		if done {
			return nil
		}
	}
	worked := false
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if worked {
			s.remember(id)
		} else {
			delete(s.mu.known, id)
		}
		close(over)
	}()
	err := work(ctx)
	worked = err == nil
	return err
}

// remember forgets the oldest if there are too many. The caller holds mu.
func (s *MemoryStore) remember(id string) {
	s.mu.order = append(s.mu.order, id)
	if len(s.mu.order) > s.most {
		delete(s.mu.known, s.mu.order[0])
		s.mu.order = s.mu.order[1:]
	}
}

// Keys is what [KeyStore] needs of a server such as Redis. The commands in brackets do it there.
type Keys interface {
	// Add sets a key that does not exist, for so long. (SET key value NX PX ms)
	Add(ctx context.Context, key, value string, ttl time.Duration) (added bool, err error)
	// Get returns the value of a key, or "" if there is none. (GET key)
	Get(ctx context.Context, key string) (string, error)
	// Set sets a key for so long. (SET key value PX ms)
	Set(ctx context.Context, key, value string, ttl time.Duration) error
	// Delete removes a key. (DEL key)
	Delete(ctx context.Context, key string) error
}

// KeyStore remembers messages on a server such as Redis. If a process dies after its handler has
// done the work, and before the server knows, the handler runs again: only [SQLStore] prevents
// that.
type KeyStore struct {
	Keys Keys
	// Prefix comes before each key. Empty means "handled:".
	Prefix string
	// Remember is how long a message is known. Zero means 7 days.
	Remember time.Duration
}

// Values of a key, and how long the first one stays if its process dies.
const (
	keyRunning = "running"
	keyDone    = "done"
	runningFor = time.Minute
)

// Once implements [Store]. While another process works on the same id, it returns an error with
// which the message comes again a minute later.
func (s KeyStore) Once(ctx context.Context, id string, work func(context.Context) error) error {
	key := s.Prefix + id
	if s.Prefix == "" {
		key = "handled:" + id
	}
	added, err := s.Keys.Add(ctx, key, keyRunning, runningFor)
	if err != nil {
		return fmt.Errorf("check whether %s was already handled: %w", id, err)
	}
	if !added {
		switch value, err := s.Keys.Get(ctx, key); {
		case err != nil:
			return fmt.Errorf("check whether %s was already handled: %w", id, err)
		case value == keyDone:
			return nil
		}
		return RetryAfter(runningFor, fmt.Errorf("%s is being handled by another worker", id))
	}
	worked := false
	stop := s.keep(ctx, key)
	defer func() {
		stop()
		if !worked {
			_ = s.Keys.Delete(context.WithoutCancel(ctx), key) // it ends by itself
		}
	}()
	if err := work(ctx); err != nil {
		return err
	}
	worked = true
	stop()
	remember := s.Remember
	if remember == 0 {
		remember = 7 * 24 * time.Hour
	}
	if err := s.Keys.Set(context.WithoutCancel(ctx), key, keyDone, remember); err != nil {
		return fmt.Errorf("mark %s as handled: %w", id, err)
	}
	return nil
}

// keep keeps the key while the handler runs.
func (s KeyStore) keep(ctx context.Context, key string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	over := make(chan struct{})
	go func() {
		defer close(over)
		for wait.For(ctx, runningFor/3) {
			_ = s.Keys.Set(ctx, key, keyRunning, runningFor) // it is tried again
		}
	}()
	return func() { cancel(); <-over }
}
