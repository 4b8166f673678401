package outbox

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fanfold/fanfold/internal/wait"
)

// maxRoundTimeout is the upper limit of pump.roundTimeout.
const maxRoundTimeout = 10 * time.Minute

// A relay polls less often once it is idle, because on a busy server each poll is a transaction of several statements.
const (
	busyPoll  = 10 * time.Millisecond
	idlePoll  = 200 * time.Millisecond
	idleAfter = 2 * time.Second
)

// retries has the pauses after failures.
var retries = wait.Backoff{First: 50 * time.Millisecond, Max: 2 * time.Second}

// A pump does the work of the active relay, in rounds. One goroutine uses it.
type pump struct {
	link
	relay *Relay

	// roundTimeout is how long a round may take. It starts short, to detect a dead connection, and doubles after each
	// timeout, because the first round may have to skip millions of deleted rows.
	roundTimeout time.Duration
	timedOutAt   time.Time

	// holder is the value under which this run holds the lease.
	holder holder
	// seen is the snapshot of the last round that read the table.
	seen view
	// durable is the snapshot against which new rows are detected. A database crash cannot undo it.
	durable   view
	durableAt time.Time
	// newRowsAt is when new rows were last found.
	newRowsAt time.Time

	// topics holds the topics that have unread rows, a flight or holds.
	topics map[string]*topic
	holds  int
	// releaseAt is when the holds are next checked.
	releaseAt time.Time
	// rereadAt is when the topics with holds were last read from their beginning.
	rereadAt time.Time

	// failingScans is the approximate number of failing scans.
	failingScans int

	all usage
	// unproven is the part of all that is used by topics that are failing, or have not been reached yet.
	unproven  usage
	completed chan *flight
	// unsettled has the flights whose results are not in the table yet. Nothing is read until they
	// are, so a database that refuses to delete causes no flood of duplicates.
	unsettled []*flight
	// stuck holds the flights whose results could not be written to the table. Unlike unsettled flights, they do not
	// block other topics.
	stuck []*flight
	// stuckTriedAt is when the stuck flights were last retried.
	stuckTriedAt time.Time
}

// usage counts the flights in progress and their bytes.
type usage struct {
	flights int
	bytes   int64
}

func (p *pump) topic(name string) *topic {
	if p.topics[name] == nil {
		p.topics[name] = newTopic(name)
	}
	return p.topics[name]
}

// run publishes rows while the relay has the lease. It returns after an error, with no flight left.
func (p *pump) run(ctx context.Context) error {
	p.holder = p.relay.lease.holder()
	p.seen = view{}
	p.durable = view{}
	p.topics = map[string]*topic{}
	p.holds = 0
	for _, f := range slices.Concat(p.stuck, p.unsettled) {
		if !f.detached {
			p.topic(f.topic).inFlight = true
		}
	}
	p.rereadAt = time.Now()
	sending, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer func() {
		defer stop()
		// Wait up to a second for outstanding responses, because each one avoids duplicates.
		defer time.AfterFunc(time.Second, stop).Stop()
		for p.all.flights > 0 {
			p.handleResults(<-p.completed)
		}
	}()
	interval := p.pollInterval()
	poll := time.NewTicker(interval)
	defer poll.Stop()
	for ctx.Err() == nil && p.holder.cluster != "" && p.relay.lease.holder() == p.holder {
		flights, err := p.round(ctx)
		if err != nil {
			return err
		}
		for _, f := range flights {
			p.relay.tasks.Go(func() {
				p.relay.sender.send(sending, f)
				p.completed <- f
			})
		}
		p.failingScans = p.relay.health.roundDone(p.topics, p.stuck)
		if p.anyReady() {
			continue
		}
		if next := p.pollInterval(); next != interval {
			interval = next
			poll.Reset(interval)
		}
		select {
		case f := <-p.completed:
			p.handleResults(f)
		case all := <-p.relay.counted:
			p.rewindToCounted(all)
		case <-poll.C:
		case <-ctx.Done():
		}
	}
	return nil
}

func (p *pump) pollInterval() time.Duration {
	switch {
	case p.relay.cfg.Poll > 0:
		return p.relay.cfg.Poll
	case time.Since(p.newRowsAt) < idleAfter:
		return busyPoll
	default:
		return idlePoll
	}
}

// A tableCount is what a count of the whole table has found.
type tableCount struct {
	topics []TopicStatus
	took   time.Duration
}

// rewindToCounted rewinds the cursors to rows that appeared without a new transaction id, because a dump was restored
// or their topic was corrected. Topics with holds are rewound only rarely, because they may have many rows to skip.
func (p *pump) rewindToCounted(all tableCount) {
	withHolds := time.Since(p.rereadAt) > 1000*all.took
	if withHolds {
		p.rereadAt = time.Now()
	}
	for _, counted := range all.topics {
		if t := p.topic(counted.Topic); withHolds || !t.hasSkippedRows() {
			t.rewind(counted.first)
		}
	}
}

// ready returns one of the topic's scans that has unread rows, if there is capacity for another flight. Unproven
// scans get only half of the capacity, because their flights may last until a timeout, and thousands of topics may
// not exist.
func (p *pump) ready(t *topic) (partition int32, _ *scan) {
	if t.inFlight || p.all.flights >= maxFlights || p.all.bytes >= maxBytes {
		return 0, nil
	}
	unprovenFull := p.unproven.flights >= maxFlights/2 || p.unproven.bytes >= maxBytes/2
	for partition, s := range t.scans {
		if s.cursor != atEnd && (s.sendFailure == nil || time.Now().After(s.retryAt)) && (!unprovenFull || !p.isUnproven(t, s)) {
			return partition, s
		}
	}
	return 0, nil
}

func (p *pump) isUnproven(t *topic, s *scan) bool {
	return s.sendFailure != nil || !p.relay.sender.knows(t.name)
}

func (p *pump) anyReady() bool {
	for _, t := range p.topics {
		if _, s := p.ready(t); s != nil {
			return true
		}
	}
	return false
}

// round writes the results of flights into the table, and reads new flights.
func (p *pump) round(ctx context.Context) (flights []*flight, err error) {
	for len(p.completed) > 0 {
		p.handleResults(<-p.completed)
	}
	if time.Since(p.timedOutAt) > maxRoundTimeout {
		p.roundTimeout = responseTimeout
	}
	began := time.Now()
	err = p.use(ctx, p.roundTimeout, func(ctx context.Context, conn *pgx.Conn) error {
		if err := p.settle(ctx, conn); err != nil {
			return err
		}
		if !p.anyReady() && !p.releaseDue() {
			if now, err := p.currentView(ctx, conn); err != nil || now == p.seen { // no transaction has ended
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
	if time.Since(began) >= p.roundTimeout {
		p.roundTimeout = min(2*p.roundTimeout, maxRoundTimeout)
		p.timedOutAt = time.Now()
	}
	return nil, err
}

func (p *pump) releaseDue() bool { return p.holds > 0 && time.Now().After(p.releaseAt) }

// errLeaseLost ends a round of a relay that was replaced.
var errLeaseLost = errors.New("another relay has taken over")

// read finds new rows and builds the next flights, all within one snapshot.
func (p *pump) read(ctx context.Context, conn *pgx.Conn, flights *[]*flight) error {
	// Lock the table before taking the snapshot, because a table that a migration has rewritten looks empty to an older
	// snapshot.
	begin := "BEGIN ISOLATION LEVEL REPEATABLE READ;" + settings(p.roundTimeout) + lockTimeout(responseTimeout/2) + "LOCK TABLE {outbox} IN ACCESS SHARE MODE"
	if _, err := conn.Exec(ctx, p.table.sql(begin)); err != nil {
		return err
	}
	hasNewRows, err := p.findNewRows(ctx, conn)
	if err != nil {
		return err
	}
	if err := p.release(ctx, conn); err != nil {
		return err
	}
	for name, t := range p.topics { // in random order, so each topic gets its turn
		if !t.inFlight {
			t.rejoin(false)
		}
		if partition, s := p.ready(t); s != nil {
			f, err := p.next(ctx, conn, t, partition, s)
			if err != nil {
				return err
			}
			if f != nil {
				*flights = append(*flights, f)
			}
		}
		if t.main.cursor == atEnd && !t.inFlight && !t.hasSkippedRows() {
			delete(p.topics, name)
		}
	}
	// Keep the durable view recent, because each poll has to skip the uncommitted rows of all transactions that began
	// after it.
	if hasNewRows || len(*flights) > 0 || time.Since(p.durableAt) > idleAfter {
		return p.commitDurably(ctx, conn)
	}
	_, err = conn.Exec(ctx, "COMMIT")
	return err
}

// commitDurably checks the lease, and waits until all that the round has seen is on disk.
//
// A transaction with synchronous_commit = off is visible before it is on disk. Crash recovery would undo it and reuse
// its id, and behind a pool the relay may not notice the crash. A row lock is logged under a new transaction id, so this
// commit flushes all earlier ones, and recovery continues with higher ids. The lock leaves no dead row.
func (p *pump) commitDurably(ctx context.Context, conn *pgx.Conn) error {
	locked, err := conn.Exec(ctx, p.table.sql(`SELECT FROM {lease} WHERE holder = $1 FOR KEY SHARE`), p.holder.String())
	if err != nil {
		return err
	}
	if locked.RowsAffected() == 0 {
		return errLeaseLost
	}
	if _, err := conn.Exec(ctx, "COMMIT"); err != nil {
		return err
	}
	p.durable = p.seen
	p.durableAt = time.Now()
	return nil
}

// release checks once a second which holds can be released. With very many holds it checks less often, to use only a
// tenth of the time.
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

// next returns the next flight of a scan, or nil if the rows at its cursor are held or gone.
func (p *pump) next(ctx context.Context, conn *pgx.Conn, t *topic, partition int32, s *scan) (*flight, error) {
	t.mainFirst = partition != anyPartition
	f := &flight{
		topic: t.name, storage: p.seen.storage, scan: s, only: partition, isolated: slices.Collect(maps.Keys(t.isolated)), partitions: t.partitions,
		cluster: p.holder.cluster, retry: s.sendFailure != nil, unproven: p.isUnproven(t, s),
	}
	if err := p.selectRows(ctx, conn, t, f); err != nil {
		return nil, err
	}
	if len(f.rows) == 0 {
		p.recordSendResult(t, s, f.sendFailure)
		return nil, nil
	}
	if err := p.loadContents(ctx, conn, f); err != nil {
		return nil, err
	}
	// The next flight will hit the same failure after these rows.
	f.sendFailure = nil
	t.inFlight = true
	p.count(f, +1)
	return f, nil
}

// count adds a flight to the usage if sign is +1, and subtracts it if sign is −1.
func (p *pump) count(f *flight, sign int) {
	p.all.add(f, sign)
	if f.unproven {
		p.unproven.add(f, sign)
	}
}

func (r *usage) add(f *flight, sign int) {
	r.flights += sign
	r.bytes += int64(sign) * f.bytes
}
