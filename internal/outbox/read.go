package outbox

import (
	"context"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// Limits of memory.
const (
	flightRows = 5000
	// flightBytes limits the size of a flight. A larger row is sent alone.
	flightBytes = 1 << 20
	// rowOverhead is the memory that a row needs in addition to its contents.
	rowOverhead = 300
	// maxBytes is the total size of flights at which no further flight starts.
	maxBytes   = 4 << 20
	maxFlights = 64
	// maxHolds limits the refused rows that are tracked across all topics.
	maxHolds = 500_000
)

// isRefused is the SQL condition for a row that is not retried until an operator intervenes.
const isRefused = `(error IS NOT NULL AND NOT retrying)`

// A view is a snapshot of the database.
type view struct{ snapshot, storage string }

// storage is an SQL expression that identifies the table's physical storage. Its value changes if the server
// restarts or is replaced, and if the table is replaced, truncated or rewritten.
const storage = `concat(extract(epoch FROM pg_postmaster_start_time()), ' ', current_database(), ' ', '{outbox}'::regclass::oid, ' ', pg_relation_filenode('{outbox}'))`

func (p *pump) currentView(ctx context.Context, conn *pgx.Conn) (v view, err error) {
	var readOnly bool
	err = conn.QueryRow(ctx, p.table.sql(`SELECT pg_current_snapshot()::text, `+storage+`, `+isReadOnly)).Scan(&v.snapshot, &v.storage, &readOnly)
	if err == nil && readOnly {
		err = pgconn.ErrReadOnlyConnection
	}
	return v, err
}

// allTopics finds the first row of each topic, with one index lookup per topic.
const allTopics = `WITH RECURSIVE firsts AS (
		(SELECT topic, seq FROM {outbox} ORDER BY topic, seq LIMIT 1)
		UNION ALL
		SELECT n.* FROM firsts, LATERAL (SELECT topic, seq FROM {outbox} WHERE topic > firsts.topic ORDER BY topic, seq LIMIT 1) n
	) SELECT topic, seq FROM firsts`

// newRows finds the first row of each topic among those that the snapshot $1 did not see. Their transactions
// began after it, or were running then. OFFSET 0 keeps the planner from using the index of topics.
const newRows = `SELECT topic, min(seq) FROM (
		(SELECT topic, seq FROM {outbox} WHERE xid >= pg_snapshot_xmax($1::text::pg_snapshot) AND xid < pg_snapshot_xmax(pg_current_snapshot()) OFFSET 0)
		UNION ALL
		SELECT o.* FROM pg_snapshot_xip($1::text::pg_snapshot) running, LATERAL (SELECT topic, seq FROM {outbox} WHERE xid = running OFFSET 0) o
		WHERE pg_visible_in_snapshot(running, pg_current_snapshot())
	) news GROUP BY topic`

// findNewRows moves the cursors back to the rows that were committed since the durable view. It reports whether that view
// is out of date. Without new rows it stays valid, so most idle rounds write nothing.
func (p *pump) findNewRows(ctx context.Context, conn *pgx.Conn) (hasNewRows bool, err error) {
	now, err := p.currentView(ctx, conn)
	if err != nil {
		return false, err
	}
	// The errors of Query are ignored, because reading the rows returns them again.
	var rows pgx.Rows
	if now.storage == p.durable.storage {
		rows, _ = conn.Query(ctx, p.table.sql(newRows), p.durable.snapshot)
	} else {
		hasNewRows = true
		rows, _ = conn.Query(ctx, p.table.sql(allTopics))
	}
	var name string
	var seq int64
	_, err = pgx.ForEachRow(rows, []any{&name, &seq}, func() error {
		p.topic(name).rewind(seq)
		p.newRowsAt = time.Now()
		hasNewRows = true
		return nil
	})
	p.seen = now
	return hasNewRows, err
}

// releaseHolds releases the holds of refused rows that were deleted or marked for retry. Until then their keys stay
// held, so that no later row overtakes them.
func (p *pump) releaseHolds(ctx context.Context, conn *pgx.Conn, t *topic) error {
	const query = `SELECT n FROM unnest($2::bigint[]) WITH ORDINALITY held(seq, n)
		WHERE (SELECT ` + isRefused + ` FROM {outbox} o WHERE topic = $1 AND o.seq = held.seq) IS NOT TRUE`
	var orderKeys []orderKey
	var seqs []int64
	for l, seq := range t.holds {
		orderKeys = append(orderKeys, l)
		seqs = append(seqs, seq)
	}
	rows, _ := conn.Query(ctx, p.table.sql(query), t.name, seqs)
	var n int
	_, err := pgx.ForEachRow(rows, []any{&n}, func() error {
		t.rewind(seqs[n-1])
		delete(t.holds, orderKeys[n-1])
		p.holds--
		return nil
	})
	return err
}

func (p *pump) hold(t *topic, r *row) {
	first, held := t.holds[r.orderKey]
	if !held {
		p.holds++
	}
	if !held || r.seq < first {
		t.holds[r.orderKey] = r.seq
	}
}

// nextRows lists the next rows with their sizes. It does not load values, because octet_length reads only a value's
// header.
const nextRows = `SELECT seq, sha256(coalesce(key_bytes, convert_to(key, 'UTF8'))), ` + isRefused + `, created_at,
		coalesce(octet_length(key), octet_length(key_bytes), 0)::bigint + coalesce(octet_length(value), octet_length(value_bytes), 0)
		+ coalesce(octet_length(headers::text), 0) + octet_length(id)
	FROM {outbox} WHERE topic = $1 AND seq >= $2 ORDER BY seq LIMIT $3`

// selectRows advances the scan's cursor over the next rows, and adds those that are not held to the flight. It does not
// load their contents.
func (p *pump) selectRows(ctx context.Context, conn *pgx.Conn, t *topic, f *flight) error {
	s := f.scan
	var (
		seq, size int64
		hash      []byte
		refused   bool
		created   time.Time
		seen      int
		full      bool
	)
	rows, _ := conn.Query(ctx, p.table.sql(nextRows), t.name, s.cursor, s.limit)
	_, err := pgx.ForEachRow(rows, []any{&seq, &hash, &refused, &created, &size}, func() error {
		full = full || len(f.rows) > 0 && (f.bytes+size > flightBytes || s.sendFailure != nil)
		if full {
			return nil
		}
		r := row{seq: seq}
		if copy(r.orderKey[:], hash) == 0 {
			binary.BigEndian.PutUint64(r.orderKey[:], uint64(seq))
		}
		first, held := t.holds[r.orderKey]
		switch {
		case held && first <= seq:
		case p.awaitsDelete(t.name, seq, created):
		case refused && p.holds >= maxHolds:
			full = true
			f.sendFailure = fmt.Errorf("more than %d rows are refused; delete some, or try them again", maxHolds)
			return nil
		case refused:
			p.hold(t, &r)
		default:
			if size > queuewire.OutboxRowBytes {
				r.refusal = fmt.Errorf("it has %d bytes, and the relay publishes at most %d", size, queuewire.OutboxRowBytes)
				size = 0
			}
			f.add(r, size, created)
		}
		seen++
		s.cursor = seq + 1
		return nil
	})
	if !full && seen < s.limit {
		s.cursor = atEnd
	} else {
		s.limit = min(2*seen+16, flightRows)
	}
	return err
}

// contents selects the contents of rows. It computes delays with the database's clock, because that clock also set
// deliver_at.
const contents = `SELECT seq, coalesce(key_bytes, convert_to(key, 'UTF8')), coalesce(value_bytes, convert_to(value, 'UTF8')), headers::text, id,
		coalesce(priority, 0), coalesce(ceil(1000 * extract(epoch FROM greatest(deliver_at, clock_timestamp()) - clock_timestamp())), 0)::bigint
	FROM {outbox} WHERE `

// seqCondition returns an SQL condition with four parameters, numbered from n: the topic, a list of seqs, the first seq
// and the last seq. Without the range, the planner reads all of the topic's rows if it estimates the table to be small.
func seqCondition(n int) string {
	return fmt.Sprintf("topic = $%d AND seq = ANY($%d::bigint[]) AND seq BETWEEN $%d AND $%d", n, n+1, n+2, n+3)
}

// loadContents reads the contents of a flight's rows.
func (p *pump) loadContents(ctx context.Context, conn *pgx.Conn, f *flight) error {
	var (
		seq, delayMillis    int64
		key, value, headers []byte
		id                  string
		priority            uint8
	)
	seqs := f.seqs(func(r *row) bool { return r.refusal == nil })
	if len(seqs) == 0 {
		return nil
	}
	rows, _ := conn.Query(ctx, p.table.sql(contents+seqCondition(1)), f.topic, seqs, seqs[0], seqs[len(seqs)-1])
	_, err := pgx.ForEachRow(rows, []any{&seq, &key, &value, &headers, &id, &priority, &delayMillis}, func() error {
		r := f.find(seq)
		r.key = key
		r.value = value
		r.headers, r.refusal = headersOf(headers, id, priority, delayMillis)
		return nil
	})
	return err
}
