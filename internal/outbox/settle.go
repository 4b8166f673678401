package outbox

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// lockWithin is how long a flight's results wait for a row that another transaction has locked. The other topics wait too.
const lockWithin = 50 * time.Millisecond

var errLocked = errors.New("an open transaction has changed or locked some of its rows in the table; commit it, or roll it back")

// land takes the results of a flight.
func (p *pump) land(f *flight) {
	p.count(f, -1)
	t := p.topic(f.topic)
	trouble := f.trouble
	apart := map[int32]*scan{}
	for partition, err := range f.failed {
		if s := t.setApart(partition, f.partitions); s != nil {
			apart[partition] = s
			p.noteTrouble(t, s, err)
		}
	}
	if len(apart) > 0 {
		trouble = nil // if there is another one, the next flight has it
	}
	for i := range f.rows {
		switch r := &f.rows[i]; {
		case r.stored:
			p.relay.health.published.Add(1)
		case r.refusal != nil:
			p.relay.cfg.Logger.Error("a row is refused, and holds up its key", "topic", f.topic, "seq", r.seq, "cause", r.refusal,
				"remedy", "see: fanfold outbox status")
			t.rewind(r.seq) // the next round finds its error in the table
		case r.passed:
		case r.key != nil && apart[r.partition] != nil:
			apart[r.partition].rewind(r.seq)
		default:
			f.scan.rewind(r.seq)
		}
	}
	if f.outdated {
		t.rejoin(true)
	}
	p.noteTrouble(t, f.scan, trouble)
	p.unsettled = append(p.unsettled, f)
}

// loggedTroubles is how many topics may be in trouble before further ones get no line in the log.
const loggedTroubles = 20

// noteTrouble sets when a scan is tried again, and logs what has changed.
func (p *pump) noteTrouble(t *topic, s *scan, trouble error) {
	log := p.relay.cfg.Logger
	if trouble == nil {
		if s.trouble != "" && (s != &t.main || len(t.apart) == 0) {
			log.Info("the rows of a topic no longer wait", "topic", t.name)
		}
		s.trouble = ""
		s.failures = 0
		return
	}
	if s.trouble == "" {
		s.since = time.Now()
		p.troubles++
	}
	if s.failures%30 == 0 && p.troubles <= loggedTroubles { // about once a minute
		log.Warn("the rows of a topic wait, and the relay keeps trying", "topic", t.name, "cause", trouble)
	}
	s.trouble = trouble.Error()
	// With thousands of them, the retries would take all the time.
	s.retryAt = time.Now().Add(max(retries.Pause(s.failures), time.Duration(p.troubles)*2*time.Millisecond))
	s.failures++
	s.limit = 16
}

// settle writes the results of the flights that have landed into the table. A flight with a locked row is tried again
// later, and only its topic waits.
func (p *pump) settle(ctx context.Context, conn *pgx.Conn) error {
	err := p.settleAll(ctx, conn, p.unsettled)
	if err == nil {
		p.unsettled = nil
	} else if !isLocked(err) {
		return err
	}
	if time.Now().After(p.lockedAt.Add(time.Second)) {
		p.lockedAt = time.Now()
		p.unsettled = slices.Concat(p.locked, p.unsettled)
		p.locked = nil
	}
	for ; len(p.unsettled) > 0; p.unsettled = p.unsettled[1:] {
		f := p.unsettled[0]
		if err := p.settleAll(ctx, conn, []*flight{f}); isLocked(err) {
			p.locked = append(p.locked, f)
			p.noteTrouble(p.topic(f.topic), &p.topic(f.topic).main, errLocked)
		} else if err != nil {
			return err
		}
	}
	return nil
}

// settleAll deletes the rows that are stored, and writes errors into the others, in one transaction.
func (p *pump) settleAll(ctx context.Context, conn *pgx.Conn, flights []*flight) error {
	var statements strings.Builder
	var args []any
	// In another server or after a TRUNCATE, another row may have the same seq. Then nothing is changed, and the rows that are
	// still there are published again. The time covers a sequence that was set back.
	change := func(f *flight, seqs []int64, statement, condition string) {
		rows := among(len(args) + 1)
		args = append(args, f.topic, seqs, seqs[0], seqs[len(seqs)-1], f.newest, f.storage)
		fmt.Fprintf(&statements, "%s WHERE %s AND created_at <= $%d AND (SELECT %s) = $%d %s;", statement, rows, len(args)-1, storage, len(args), condition)
	}
	mark := func(f *flight, seq int64, cause error, retrying bool) {
		args = append(args, storable(cause.Error()))
		set := fmt.Sprintf("($%d::text, %t)", len(args), retrying)
		change(f, []int64{seq}, "UPDATE {outbox} SET (error, retrying) = "+set, "AND (error, retrying) IS DISTINCT FROM "+set)
	}
	for _, f := range flights {
		if stored := f.seqs(func(r *row) bool { return r.stored }); len(stored) > 0 {
			change(f, stored, "DELETE FROM {outbox}", "")
		}
		for _, r := range f.rows {
			if r.refusal != nil {
				mark(f, r.seq, r.refusal, false)
			}
		}
		if waiting := f.seqs(func(r *row) bool { return !r.stored && !r.passed && r.refusal == nil }); f.trouble != nil && len(waiting) > 0 {
			mark(f, waiting[0], f.trouble, true)
		}
	}
	if len(args) > 0 {
		if _, err := p.write(ctx, conn, p.patience, lockTimeout(lockWithin)+statements.String(), args...); err != nil {
			return err
		}
	}
	for _, f := range flights {
		t := p.topic(f.topic)
		t.flying = false
		if t.main.trouble == errLocked.Error() {
			p.noteTrouble(t, &t.main, nil)
		}
	}
	return nil
}
