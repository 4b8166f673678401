package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// rowLockTimeout is how long a flight's results wait for a row that another transaction has locked. The other topics wait too.
const rowLockTimeout = 50 * time.Millisecond

// These limit the stuck flights, each of which costs memory and one retry per second. Beyond the limit, a stuck flight
// blocks its topic. The limits differ because the next relay republishes the remaining rows: only the locked rows of a
// locked flight, but every row that a trigger kept from being deleted.
const (
	maxLockedFlights    = 64
	maxUndeletedFlights = 4
)

// The reasons why a flight is stuck.
var (
	errLocked     = errors.New("an open transaction has changed or locked some of its rows in the table; commit it, or roll it back")
	errNotDeleted = errors.New("they are published, but DELETE leaves them in the table; remove the trigger or rule that prevents it")
)

// handleResults processes a completed flight: it rewinds the cursors to unsent rows, and queues the flight for settle.
func (p *pump) handleResults(f *flight) {
	p.count(f, -1)
	t := p.topic(f.topic)
	sendFailure := f.sendFailure
	isolated := map[int32]*scan{}
	for partition, err := range f.failed {
		if s := t.isolatePartition(partition, f.partitions); s != nil {
			isolated[partition] = s
			p.recordSendResult(t, s, err)
		}
	}
	if len(isolated) > 0 {
		// If the whole topic is failing too, the next flight will find that out.
		sendFailure = nil
	}
	for i := range f.rows {
		switch r := &f.rows[i]; {
		case r.stored:
			p.relay.health.published.Add(1)
		case r.refusal != nil:
			p.relay.cfg.Logger.Error("a row is refused, and holds up its key", "topic", f.topic, "seq", r.seq, "cause", r.refusal,
				"remedy", "see: fanfold outbox status")
			t.rewind(r.seq) // the next round finds its error in the table
		case r.skipped:
		case r.key != nil && isolated[r.partition] != nil:
			isolated[r.partition].rewind(r.seq)
		default:
			f.scan.rewind(r.seq)
		}
	}
	if f.outdated {
		t.rejoin(true)
	}
	p.recordSendResult(t, f.scan, sendFailure)
	p.unsettled = append(p.unsettled, f)
}

// maxLoggedFailures limits how many failing topics are logged.
const maxLoggedFailures = 20

// recordSendResult sets when a scan is tried again, and logs what has changed.
func (p *pump) recordSendResult(t *topic, s *scan, sendFailure error) {
	log := p.relay.cfg.Logger
	if sendFailure == nil {
		if s.sendFailure != nil && (s != &t.main || len(t.isolated) == 0) {
			log.Info("the rows of a topic no longer wait", "topic", t.name)
		}
		s.sendFailure = nil
		s.failures = 0
		return
	}
	if s.sendFailure == nil {
		s.since = time.Now()
		p.failingScans++
	}
	if s.failures%30 == 0 && p.failingScans <= maxLoggedFailures { // about once a minute
		log.Warn("the rows of a topic wait, and the relay keeps trying", "topic", t.name, "cause", sendFailure)
	}
	s.sendFailure = sendFailure
	// Back off further when many scans are failing, or their retries would take all the time.
	s.retryAt = time.Now().Add(max(retries.Pause(s.failures), time.Duration(p.failingScans)*2*time.Millisecond))
	s.failures++
	s.limit = 16
}

// settle writes the results of the completed flights into the table. A flight whose rows cannot be changed is
// stuck, and is retried once a second. Its rows are not published again meanwhile.
func (p *pump) settle(ctx context.Context, conn *pgx.Conn) error {
	err := p.settleAll(ctx, conn, p.unsettled, false)
	if err == nil {
		p.unsettled = nil
	} else if !isLocked(err) && !errors.Is(err, errNotDeleted) && !isRejectedByTable(err) {
		return err
	}
	if time.Since(p.stuckTriedAt) > time.Second {
		defer func() { p.stuckTriedAt = time.Now() }()
		p.unsettled = slices.Concat(p.stuck, p.unsettled)
		p.stuck = nil
	}
	for ; len(p.unsettled) > 0; p.unsettled = p.unsettled[1:] {
		f := p.unsettled[0]
		switch err := p.settleUnlocked(ctx, conn, f); {
		case isLocked(err), errors.Is(err, errLocked):
			p.noteStuck(f, errLocked)
		case errors.Is(err, errNotDeleted):
			p.noteStuck(f, errNotDeleted)
		case isRejectedByTable(err):
			p.noteStuck(f, fmt.Errorf("a trigger or constraint refuses the relay's DELETE or UPDATE: %w", err))
		case err != nil:
			return err
		}
	}
	return nil
}

// settleUnlocked settles a flight, but leaves out the rows that another transaction has locked. It then returns errLocked.
func (p *pump) settleUnlocked(ctx context.Context, conn *pgx.Conn, f *flight) error {
	if err := p.settleAll(ctx, conn, []*flight{f}, true); !errors.Is(err, errNotDeleted) {
		return err
	}
	return cmp.Or(p.checkDeleted(ctx, conn, []*flight{f}, true), errLocked)
}

// noteStuck keeps a flight for a retry. If only its DELETE remains, its rows are already published in order, so its
// topic can continue.
func (p *pump) noteStuck(f *flight, cause error) {
	if f.stuck == nil {
		f.stuckSince = time.Now()
		p.relay.cfg.Logger.Warn("the rows of a topic wait, and the relay keeps trying", "topic", f.topic, "cause", cause)
	}
	f.stuck = cause
	unpublished := slices.ContainsFunc(f.rows, func(r row) bool { return !r.stored && !r.skipped })
	most := maxUndeletedFlights
	if errors.Is(cause, errLocked) {
		most = maxLockedFlights
	}
	if !f.detached && !unpublished && len(p.stuck) < most {
		f.detached = true
		for i := range f.rows { // frees their contents
			f.rows[i] = row{seq: f.rows[i].seq, stored: f.rows[i].stored, skipped: f.rows[i].skipped}
		}
		p.topic(f.topic).inFlight = false
	}
	p.stuck = append(p.stuck, f)
}

// awaitsDelete reports whether a stuck flight has already published a row. It identifies rows as [script.where] does.
func (p *pump) awaitsDelete(topic string, seq int64, created time.Time) bool {
	return slices.ContainsFunc(p.stuck, func(f *flight) bool {
		if f.topic != topic || f.storage != p.seen.storage || created.After(f.newest) {
			return false
		}
		r := f.find(seq)
		return r != nil && r.stored
	})
}

// A script collects statements about the rows of flights, with their parameters.
type script struct {
	statements []string
	args       []any
	// skipLocked makes withoutLocked skip the rows that other transactions have locked.
	skipLocked bool
}

// where returns a clause that selects rows of a flight. On another server or after a TRUNCATE, a different row may have
// the same seq. The clause then matches nothing, and any remaining rows are published again. It also checks the
// creation time, in case the sequence was reset.
func (s *script) where(f *flight, seqs []int64) string {
	rows := seqCondition(len(s.args) + 1)
	s.args = append(s.args, f.topic, seqs, seqs[0], seqs[len(seqs)-1], f.newest, f.storage)
	return fmt.Sprintf(" WHERE %s AND created_at <= $%d AND (SELECT %s) = $%d", rows, len(s.args)-1, storage, len(s.args))
}

// withoutLocked narrows a clause to the rows that no other transaction has locked, if the script skips locked rows.
func (s *script) withoutLocked(where string) string {
	if !s.skipLocked {
		return where
	}
	return where + " AND (seq IN (SELECT seq FROM {outbox}" + where + " FOR UPDATE SKIP LOCKED)) IS TRUE" // IS TRUE forces a hashed filter instead of a join
}

// mark writes an error into a row.
func (s *script) mark(f *flight, seq int64, cause error, retrying bool) {
	s.args = append(s.args, storable(cause.Error()))
	set := fmt.Sprintf("($%d::text, %t)", len(s.args), retrying)
	where := s.where(f, []int64{seq})
	if retrying { // this mark is only informational, so a lock must not stop the retries
		where = s.withoutLocked(where)
	}
	s.statements = append(s.statements, "UPDATE {outbox} SET (error, retrying) = "+set+where+" AND (error, retrying) IS DISTINCT FROM "+set)
}

// forStored applies a statement to the stored rows of each flight, and returns their number.
func (s *script) forStored(flights []*flight, statement string) (rows int64) {
	for _, f := range flights {
		if stored := f.seqs(func(r *row) bool { return r.stored }); len(stored) > 0 {
			s.statements = append(s.statements, statement+s.withoutLocked(s.where(f, stored)))
			rows += int64(len(stored))
		}
	}
	return rows
}

// settleAll deletes the rows that are stored, and writes errors into the others, in one transaction.
func (p *pump) settleAll(ctx context.Context, conn *pgx.Conn, flights []*flight, skipLocked bool) error {
	s := script{skipLocked: skipLocked}
	for _, f := range flights {
		for _, r := range f.rows {
			if r.refusal != nil {
				s.mark(f, r.seq, r.refusal, false)
			}
		}
		if waiting := f.seqs(func(r *row) bool { return !r.stored && !r.skipped && r.refusal == nil }); f.sendFailure != nil && len(waiting) > 0 {
			s.mark(f, waiting[0], f.sendFailure, true)
		}
	}
	stored := s.forStored(flights, "DELETE FROM {outbox}")
	if len(s.statements) > 0 {
		last, err := p.write(ctx, conn, p.roundTimeout, lockTimeout(rowLockTimeout)+strings.Join(s.statements, ";"), s.args...)
		// A low count proves nothing: it covers only the last statement, and somebody else may have deleted a row.
		if err == nil && last.RowsAffected() < stored {
			err = p.checkDeleted(ctx, conn, flights, false)
		}
		if err != nil {
			return err
		}
	}
	for _, f := range flights {
		if !f.detached {
			p.topic(f.topic).inFlight = false
		}
		if f.stuck != nil {
			p.relay.cfg.Logger.Info("the rows of a topic no longer wait", "topic", f.topic)
		}
	}
	return nil
}

// checkDeleted returns errNotDeleted if a stored row is still in the table. A trigger or rule can cancel a DELETE without an error.
func (p *pump) checkDeleted(ctx context.Context, conn *pgx.Conn, flights []*flight, skipLocked bool) error {
	s := script{skipLocked: skipLocked}
	s.forStored(flights, "SELECT 1 FROM {outbox}")
	left, err := p.write(ctx, conn, p.roundTimeout, lockTimeout(rowLockTimeout)+strings.Join(s.statements, " UNION ALL ")+" LIMIT 1", s.args...)
	if err == nil && left.RowsAffected() > 0 {
		return errNotDeleted
	}
	return err
}
