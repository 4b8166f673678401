package transaction

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/protocol/record"
)

// Settings are the node's settings for transactions. The names in the comments are Kafka's.
type Settings struct {
	MaxTimeout         time.Duration // transaction.max.timeout.ms
	AbortInterval      time.Duration // transaction.abort.timed.out.transaction.cleanup.interval.ms
	IDExpiration       time.Duration // transactional.id.expiration.ms
	ExpirationInterval time.Duration // transaction.remove.expired.transaction.cleanup.interval.ms
}

// MaxIDs is how many transactional ids a machine keeps. Further ones are refused.
const MaxIDs = 100_000

// Machine has the transactional ids of one partition of __transaction_state. It is not safe
// for concurrent use.
type Machine struct {
	settings func() Settings
	byID     map[string]*transaction

	abortAt  time.Time // when to look for transactions that are over their time
	expireAt time.Time // when to look for ids that nobody uses
	expiring []string  // ids that are still to be looked at in this round
	waiters  []*waiter // in the order of their deadlines
}

// New makes a machine for an empty partition. settings returns the current settings. It must
// not block.
func New(settings func() Settings) *Machine {
	return &Machine{settings: settings, byID: map[string]*transaction{}}
}

// Replay takes a committed record.
func (m *Machine) Replay(batch *record.Header, r *record.Record) error {
	if batch.IsControl() {
		return nil
	}
	key, err := stored.ParseTransactionKey(r.Key)
	if unknown := (*stored.UnknownTypeError)(nil); errors.As(err, &unknown) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("replay transaction: %w", err)
	}
	if r.Value == nil {
		delete(m.byID, key.ID)
		return nil
	}
	v, err := stored.ParseTransactionValue(r.Value)
	if err != nil {
		return fmt.Errorf("replay transaction: %w", err)
	}
	t, err := fromStored(key.ID, &v)
	if err != nil {
		return fmt.Errorf("replay transaction: %w", err)
	}
	t.written = batch.LeaderEpoch
	m.byID[key.ID] = t
	return nil
}

// Activate asks for the markers of all transactions whose outcome is decided.
func (m *Machine) Activate(now time.Time, out *machine.Effects) {
	set := m.settings()
	m.abortAt, m.expireAt = now.Add(set.AbortInterval), now.Add(set.ExpirationInterval)
	for _, id := range m.ids() {
		t := m.byID[id]
		ending := t.state.ending()
		if out.Epoch-t.written >= machine.RestoredEpochs {
			m.retire(now, t, out)
		}
		if ending {
			m.mark(now, t, out)
		}
	}
}

// retire is for transactional ids whose newest records may be lost. Other partitions may know later
// epochs of the producer than this one. If it went on, they would take its records for repeated ones,
// and drop them. So it has used up its epochs: its transaction is aborted, whoever has the id is
// refused, and the next owner gets another producer id.
func (m *Machine) retire(now time.Time, t *transaction, out *machine.Effects) {
	switch {
	case t.state.ending():
		t.retired = true // when the markers are written
	case t.state == Ongoing:
		t.producer.Epoch = maxEpoch - 1
		m.fence(now, t, false, out)
	default:
		t.producer.Epoch = maxEpoch
	}
}

// Tick does what is due.
func (m *Machine) Tick(now time.Time, out *machine.Effects) {
	m.giveUpWaiting(now, out)
	if !now.Before(m.abortAt) {
		m.abortLate(now, out)
		m.abortAt = now.Add(m.settings().AbortInterval)
	}
	if !now.Before(m.expireAt) {
		m.expire(now, out)
	}
}

// Deadline returns when Tick must be called.
func (m *Machine) Deadline() (at time.Time, ok bool) {
	if m.abortAt.IsZero() {
		return time.Time{}, false // it is not active
	}
	at = m.abortAt
	if m.expireAt.Before(at) {
		at = m.expireAt
	}
	if len(m.waiters) > 0 && m.waiters[0].until.Before(at) {
		at = m.waiters[0].until
	}
	return at, true
}

// Delay postpones what is due. It also gives open transactions more time, because their
// producers could not end them.
func (m *Machine) Delay(d time.Duration) {
	m.abortAt, m.expireAt = m.abortAt.Add(d), m.expireAt.Add(d)
	for _, w := range m.waiters {
		w.until = w.until.Add(d)
	}
	for _, t := range m.byID {
		if t.state == Ongoing {
			t.grace += d
		}
	}
}

// ids returns all transactional ids, in order.
func (m *Machine) ids() []string { return slices.Sorted(maps.Keys(m.byID)) }

// commit records the state of a transaction.
func (m *Machine) commit(now time.Time, t *transaction, out *machine.Effects) {
	t.updated, t.written = now.UnixMilli(), out.Epoch
	v := t.toStored()
	out.Commit(machine.Record{Key: stored.TransactionKey{ID: t.id}.Append(nil), Value: v.Append(nil)})
}

// Answer is the answer to Init, Add, Verify and End.
type Answer struct {
	// Err is why the request was refused, or nil.
	Err *kerr.Error
	// Producer is the id and epoch with which the client goes on. Init and End return it.
	Producer Producer
	// NeedsID says that the request needs a producer id that nobody had before. Nothing has
	// changed. Submit it again with NewID.
	NeedsID bool
	// Missing has the partitions that are not in the transaction. Verify returns it.
	Missing []Partition
}

func refuse(t machine.Token, err *kerr.Error, out *machine.Effects) {
	if t != nil {
		out.Answer(t, Answer{Err: err, Producer: NoProducer})
	}
}

// waiter is a request that waits until the markers of a transaction are written.
type waiter struct {
	token machine.Token
	until time.Time
	again func(now time.Time, out *machine.Effects) // nil: it was answered
}

// wait postpones a request until t has ended. If that takes too long, the client is told to
// try again.
func (m *Machine) wait(t *transaction, token machine.Token, until time.Time, again func(now time.Time, out *machine.Effects)) {
	w := &waiter{token, until, again}
	at := len(m.waiters)
	for at > 0 && m.waiters[at-1].until.After(until) {
		at--
	}
	m.waiters = slices.Insert(m.waiters, at, w)
	t.waiters = append(t.waiters, w)
}

func (m *Machine) giveUpWaiting(now time.Time, out *machine.Effects) {
	n := 0
	for ; n < len(m.waiters) && (m.waiters[n].again == nil || !m.waiters[n].until.After(now)); n++ {
		if w := m.waiters[n]; w.again != nil {
			w.again = nil
			refuse(w.token, kerr.ConcurrentTransactions, out)
		}
	}
	m.waiters = slices.Delete(m.waiters, 0, n)
}

// resume goes on with the requests that waited for t.
func (m *Machine) resume(now time.Time, t *transaction, out *machine.Effects) {
	waiters := t.waiters
	t.waiters = nil
	for _, w := range waiters {
		if again := w.again; again != nil {
			w.again = nil
			again(now, out)
		}
	}
}
