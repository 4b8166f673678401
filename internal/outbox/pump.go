package outbox

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fanfold/fanfold/internal/wait"
)

// longestPatience is the most time that a round gets.
const longestPatience = 10 * time.Minute

// retries has the pauses after failures.
var retries = wait.Backoff{First: 50 * time.Millisecond, Max: 2 * time.Second}

// A pump does the work of the active relay, in rounds. One goroutine uses it.
type pump struct {
	link
	relay *Relay

	// patience is how long a round may take. It begins short, to notice a silent connection, and doubles when
	// it runs out, because a first round may have to pass millions of deleted rows.
	patience time.Duration
	ranOutAt time.Time

	seen      view
	topics    map[string]*topic // those with unread rows, a flight or holds
	holds     int
	releaseAt time.Time // when to look at the holds next
	rereadAt  time.Time // when the topics with holds were last read from their beginning

	flights  int
	bytes    int64
	troubled int // flights of topics whose last one has failed
	landed   chan *flight
	// unsettled has the flights whose results are not in the table yet. Nothing is read until they
	// are, so a database that refuses to delete causes no flood of duplicates.
	unsettled []*flight
}

func (p *pump) topic(name string) *topic {
	if p.topics[name] == nil {
		p.topics[name] = &topic{name: name, cursor: atEnd, limit: 100, holds: map[lane]int64{}}
	}
	return p.topics[name]
}

// run publishes rows while the relay has the lease. It returns after an error, with no flight left.
func (p *pump) run(ctx context.Context) error {
	p.seen = view{}
	p.topics = map[string]*topic{}
	p.holds = 0
	p.rereadAt = time.Now()
	sending, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer func() {
		defer stop()
		defer time.AfterFunc(time.Second, stop).Stop() // an answer that comes in this time saves duplicates
		for p.flights > 0 {
			p.land(<-p.landed)
		}
	}()
	poll := time.NewTicker(p.relay.cfg.Poll)
	defer poll.Stop()
	for ctx.Err() == nil && p.relay.lease.held() {
		flights, err := p.round(ctx)
		if err != nil {
			return err
		}
		for _, f := range flights {
			p.relay.tasks.Go(func() {
				p.relay.sender.send(sending, f)
				p.landed <- f
			})
		}
		p.relay.health.roundDone(p.topics)
		if p.anyReady() {
			continue
		}
		select {
		case f := <-p.landed:
			p.land(f)
		case all := <-p.relay.counted:
			p.adopt(all)
		case <-poll.C:
		case <-ctx.Done():
		}
	}
	return nil
}

// A tally is what a count of the whole table has found.
type tally struct {
	topics []TopicStatus
	took   time.Duration
}

// adopt finds the rows that have come without a new transaction id: by a restore from a dump, or because somebody
// has corrected their topic. A topic with holds may have many rows to pass, so it is read again only seldom.
func (p *pump) adopt(all tally) {
	withHolds := time.Since(p.rereadAt) > 1000*all.took
	if withHolds {
		p.rereadAt = time.Now()
	}
	for _, counted := range all.topics {
		if t := p.topic(counted.Topic); withHolds || len(t.holds) == 0 {
			t.rewind(counted.first)
		}
	}
}

// ready reports whether the topic has rows to read, and there is room for them. Topics in trouble get only half of the
// room, because their flights may last until a timeout.
func (p *pump) ready(t *topic) bool {
	if t.trouble != "" && (time.Now().Before(t.retryAt) || p.troubled >= maxFlights/2 || p.bytes >= maxBytes/2) {
		return false
	}
	return t.cursor != atEnd && !t.flying && p.flights < maxFlights && p.bytes < maxBytes
}

func (p *pump) anyReady() bool {
	for _, t := range p.topics {
		if p.ready(t) {
			return true
		}
	}
	return false
}

// round writes the results of flights into the table, and reads new flights.
func (p *pump) round(ctx context.Context) (flights []*flight, err error) {
	for len(p.landed) > 0 {
		p.land(<-p.landed)
	}
	if time.Since(p.ranOutAt) > longestPatience {
		p.patience = answerWithin
	}
	began := time.Now()
	err = p.use(ctx, p.patience, func(ctx context.Context, conn *pgx.Conn) error {
		if err := p.settle(ctx, conn); err != nil {
			return err
		}
		if !p.anyReady() && !p.releaseDue() {
			if now, err := p.look(ctx, conn); err != nil || now == p.seen { // no transaction has ended
				return err
			}
		}
		return p.read(ctx, conn, &flights)
	})
	if err == nil {
		return flights, nil
	}
	for _, f := range flights {
		p.count(f, -1)
	}
	if time.Since(began) >= p.patience {
		p.patience = min(2*p.patience, longestPatience)
		p.ranOutAt = time.Now()
	}
	return nil, err
}

func (p *pump) releaseDue() bool { return p.holds > 0 && time.Now().After(p.releaseAt) }

// errLeaseLost ends a round of a relay that was replaced.
var errLeaseLost = errors.New("another relay has taken over")

// read does all that needs one snapshot.
func (p *pump) read(ctx context.Context, conn *pgx.Conn, flights *[]*flight) error {
	if _, err := conn.Exec(ctx, "BEGIN ISOLATION LEVEL REPEATABLE READ;"+settings(p.patience)); err != nil {
		return err
	}
	if err := p.findNews(ctx, conn); err != nil {
		return err
	}
	if err := p.release(ctx, conn); err != nil {
		return err
	}
	for name, t := range p.topics { // in random order, so each topic gets its turn
		if p.ready(t) {
			f, err := p.next(ctx, conn, t)
			if err != nil {
				return err
			}
			if f != nil {
				*flights = append(*flights, f)
			}
		}
		if t.cursor == atEnd && !t.flying && len(t.holds) == 0 {
			delete(p.topics, name)
		}
	}
	if len(*flights) > 0 {
		// A transaction with synchronous_commit = off is visible before it is on disk, and a crash would undo it.
		// A row lock is logged, so our commit waits until all earlier ones are on disk. It makes no dead row.
		locked, err := conn.Exec(ctx, p.table.sql(`SELECT FROM {lease} WHERE holder = $1 FOR KEY SHARE`), p.relay.lease.holder)
		if err != nil {
			return err
		}
		if locked.RowsAffected() == 0 {
			return errLeaseLost
		}
	}
	_, err := conn.Exec(ctx, "COMMIT")
	return err
}

// release looks at the holds once a second. If there are very many, it spends a tenth of the time on them.
func (p *pump) release(ctx context.Context, conn *pgx.Conn) error {
	if !p.releaseDue() {
		return nil
	}
	began := time.Now()
	for _, t := range p.topics {
		if len(t.holds) == 0 {
			continue
		}
		if err := p.releaseHolds(ctx, conn, t); err != nil {
			return err
		}
	}
	p.releaseAt = time.Now().Add(max(time.Second, 10*time.Since(began)))
	return nil
}

// next returns the topic's next flight, or nil if the rows at its cursor are held or gone.
func (p *pump) next(ctx context.Context, conn *pgx.Conn, t *topic) (*flight, error) {
	f, err := p.choose(ctx, conn, t)
	if err != nil {
		return nil, err
	}
	if len(f.rows) == 0 {
		p.noteTrouble(t, f.trouble)
		return nil, nil
	}
	if err := p.fill(ctx, conn, f); err != nil {
		return nil, err
	}
	f.trouble = nil // it comes again after these rows
	f.retry = t.trouble != ""
	t.flying = true
	p.count(f, +1)
	return f, nil
}

// count adds a flight to the room that is used, or takes it away.
func (p *pump) count(f *flight, sign int) {
	p.flights += sign
	p.bytes += int64(sign) * f.bytes
	if f.retry {
		p.troubled += sign
	}
}

// land takes the results of a flight.
func (p *pump) land(f *flight) {
	p.count(f, -1)
	t := p.topic(f.topic)
	t.flying = false
	for i := range f.rows {
		switch r := &f.rows[i]; {
		case r.stored:
			p.relay.health.published.Add(1)
		case r.refusal != nil:
			p.relay.cfg.Logger.Error("a row is refused, and holds up its key", "topic", f.topic, "seq", r.seq, "cause", r.refusal,
				"remedy", "see: fanfold outbox status")
			fallthrough // the next round finds its error in the table
		default:
			t.rewind(r.seq)
		}
	}
	p.noteTrouble(t, f.trouble)
	p.unsettled = append(p.unsettled, f)
}

// noteTrouble sets when a topic is tried again, and logs what has changed.
func (p *pump) noteTrouble(t *topic, trouble error) {
	log := p.relay.cfg.Logger
	if trouble == nil {
		if t.trouble != "" {
			log.Info("the rows of a topic no longer wait", "topic", t.name)
		}
		t.trouble = ""
		t.failures = 0
		return
	}
	if t.trouble == "" {
		t.since = time.Now()
	}
	if t.trouble == "" || t.failures%30 == 0 { // about once a minute
		log.Warn("the rows of a topic wait, and the relay keeps trying", "topic", t.name, "cause", trouble)
	}
	t.trouble = trouble.Error()
	t.retryAt = time.Now().Add(retries.Pause(t.failures))
	t.failures++
	t.limit = 16
}

// settle deletes the rows that are stored, and writes errors into the others.
func (p *pump) settle(ctx context.Context, conn *pgx.Conn) error {
	var statements strings.Builder
	var args []any
	// After a failover that loses transactions, or a TRUNCATE, a newer row may have the same seq.
	change := func(f *flight, seqs []int64, statement, condition string) {
		rows := among(len(args) + 1)
		args = append(args, f.topic, seqs, seqs[0], seqs[len(seqs)-1], f.newest)
		fmt.Fprintf(&statements, "%s WHERE %s AND created_at <= $%d %s;", statement, rows, len(args), condition)
	}
	mark := func(f *flight, seq int64, cause error, retrying bool) {
		args = append(args, strings.ToValidUTF8(strings.ReplaceAll(cause.Error(), "\x00", ""), "?"))
		set := fmt.Sprintf("($%d::text, %t)", len(args), retrying)
		change(f, []int64{seq}, "UPDATE {outbox} SET (error, retrying) = "+set, "AND (error, retrying) IS DISTINCT FROM "+set)
	}
	for _, f := range p.unsettled {
		if stored := f.seqs(func(r *row) bool { return r.stored }); len(stored) > 0 {
			change(f, stored, "DELETE FROM {outbox}", "")
		}
		for _, r := range f.rows {
			if r.refusal != nil {
				mark(f, r.seq, r.refusal, false)
			}
		}
		if waiting := f.seqs(func(r *row) bool { return !r.stored && r.refusal == nil }); f.trouble != nil && len(waiting) > 0 {
			mark(f, waiting[0], f.trouble, true)
		}
	}
	if len(args) > 0 {
		if _, err := p.write(ctx, conn, p.patience, statements.String(), args...); err != nil {
			return err
		}
	}
	p.unsettled = nil
	return nil
}
