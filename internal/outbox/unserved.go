package outbox

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// searchEvery is how often a relay searches for unserved tables.
const searchEvery = 5 * time.Minute

// An UnservedTable is another outbox that programs may write to by mistake, and that is not known to have a relay.
type UnservedTable struct {
	Table string `json:"table"`
	// Waiting is true if the table is known to have rows and no relay.
	Waiting bool   `json:"waiting"`
	Message string `json:"message"`
}

// A similarTable is another outbox that has the same name as this outbox, has the libraries' default name, or is in the
// recommended schema.
type similarTable struct {
	// Name and Lease are the schema-qualified table names, quoted for SQL.
	Name, Lease string
	Readable    bool
}

// isOutbox is true if the pg_class row c describes an outbox, and not an application's table with a similar name.
const isOutbox = `c.relkind IN ('r', 'p') AND c.relpersistence <> 't'
	AND (SELECT count(*) FROM pg_attribute WHERE attrelid = c.oid AND attname IN ('topic', 'xid', 'retrying')) = 3`

const similarTables = `SELECT format('%s.%I', c.relnamespace::regnamespace, c.relname), format('%s.%I', c.relnamespace::regnamespace, c.relname || '_relay'),
		(has_schema_privilege(c.relnamespace, 'USAGE') AND has_table_privilege(c.oid, 'SELECT') AND has_table_privilege(lease.oid, 'SELECT')) IS TRUE
	FROM pg_class c LEFT JOIN pg_class lease ON lease.relname = (c.relname || '_relay')::name AND lease.relnamespace = c.relnamespace AND lease.relkind = 'r'
	WHERE (c.relname IN ($1, $2) OR c.relnamespace = to_regnamespace('fanfold')) AND c.oid <> to_regclass($3) AND ` + isOutbox + ` ORDER BY 1`

// unserved returns the similar tables, except those with a relay of their own, as in a database with an outbox per tenant.
func (d Database) unserved(ctx context.Context) ([]UnservedTable, error) {
	l := link{Database: d}
	defer l.close()
	var similar []similarTable
	// own is the schema-qualified name of this outbox.
	var own string
	err := l.use(ctx, time.Minute, guarded(time.Minute, func(ctx context.Context, conn *pgx.Conn) (err error) {
		const qualify = `SELECT relnamespace::regnamespace || '.' || relname FROM pg_class WHERE oid = $1::text::regclass`
		if err := conn.QueryRow(ctx, qualify, d.table.quoted("")).Scan(&own); err != nil {
			return err
		}
		rows, _ := conn.Query(ctx, similarTables, d.table.name, queuewire.OutboxTable, d.table.quoted(""))
		similar, err = pgx.CollectRows(rows, pgx.RowToStructByPos[similarTable])
		return err
	}))
	if err != nil {
		return nil, err
	}
	var found []UnservedTable
	for _, table := range similar {
		if state, waiting := l.inspect(ctx, table); state != "" {
			message := fmt.Sprintf("the outbox %s %s; make programs write to %s, or run: fanfold outbox relay --table %[1]s", table.Name, state, own)
			found = append(found, UnservedTable{Table: table.Name, Waiting: waiting, Message: message})
		}
	}
	return found, nil
}

// inspect describes a similar table, or returns "" if it has had a relay in the last minute. A table that cannot be
// read is no error, because another team's permissions or migration must not fail this outbox.
func (l *link) inspect(ctx context.Context, table similarTable) (state string, waiting bool) {
	if !table.Readable {
		return "may have no relay (this user cannot read its tables)", false
	}
	query := fmt.Sprintf(`SELECT EXISTS (SELECT FROM %s WHERE expires_at > now() OR problem = '' AND expires_at > now() - interval '1 minute'),
		EXISTS (SELECT FROM %s)`, table.Lease, table.Name)
	var served bool
	err := l.use(ctx, responseTimeout, guarded(time.Second, func(ctx context.Context, conn *pgx.Conn) error {
		return conn.QueryRow(ctx, query).Scan(&served, &waiting)
	}))
	switch {
	case err != nil:
		return fmt.Sprintf("may have no relay (%v)", err), false
	case served:
		return "", false
	case waiting:
		return "has rows that no relay publishes", true
	default:
		return "is empty and has no relay", false
	}
}

// watchUnserved logs an unserved table when it appears or changes, and repeatedly while rows wait in it.
func (r *Relay) watchUnserved(ctx context.Context) {
	var known []UnservedTable
	for ; ctx.Err() == nil; wait.For(ctx, searchEvery) {
		found, err := r.cfg.Database.unserved(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			r.cfg.Logger.Warn("cannot search the database for other outboxes", "cause", err)
			continue
		}
		for _, table := range found {
			if table.Waiting || !slices.Contains(known, table) {
				r.cfg.Logger.Warn("the database has another outbox, which this relay does not publish", "detail", table.Message)
			}
		}
		known = found
	}
}
