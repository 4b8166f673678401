package outbox

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// responseTimeout is how long the database may take for a connection, or for a small statement.
const responseTimeout = 5 * time.Second

// A Database says where an outbox is. It holds no connection.
type Database struct {
	address string
	// name is the name of the PostgreSQL database.
	name     string
	needsTLS bool
	table    Table
}

// Table returns the outbox's name, with the schema that the address may have added.
func (d Database) Table() Table { return d.table }

// A permanentError is an error that retrying cannot fix, such as a wrong password.
type permanentError struct{ error }

func (m permanentError) Unwrap() error { return m.error }

func isPermanent(err error) bool {
	_, ok := errors.AsType[permanentError](err)
	return ok
}

// explain adds advice to a database error, and wraps it in a permanentError if retrying cannot help.
func (d Database) explain(err error) error {
	if err == nil || isPermanent(err) {
		return err
	}
	if errors.Is(err, pgconn.ErrReadOnlyConnection) {
		return permanentError{errors.New("the database is read-only, as a standby is; connect to the primary")}
	}
	refusal, ok := errors.AsType[*pgconn.PgError](err)
	if !ok && d.refusesTLS(err) {
		return permanentError{fmt.Errorf("%w; check sslmode and sslrootcert", err)}
	}
	if !ok {
		return fmt.Errorf("the database is not responding: %w", err)
	}
	advice := ""
	switch refusal.Code {
	case "28000", "28P01":
		advice = "check the user, the password and pg_hba.conf"
	case "3D000", "3F000":
		advice = "create it first, or check its name"
	case "42P01":
		advice = "create the tables with: fanfold outbox init --table " + d.table.String()
	case "42704":
		advice = "correct it, or remove it from the database's address"
	case "42703":
		advice = "this table is not a Fanfold outbox; choose another name with --table"
	case codeLocked:
		return fmt.Errorf("another transaction keeps %s or some of its rows locked; look for it in pg_stat_activity", d.table)
	case "42501":
		if strings.Contains(refusal.Message, "row-level security") {
			advice = "turn that off for this table, or give the user BYPASSRLS"
			break
		}
		advice = fmt.Sprintf("init needs CREATE on the schema, or on the database for a new schema; the other verbs need USAGE on the schema, SELECT, UPDATE and DELETE on %s, and SELECT, INSERT and UPDATE on %[1]s_relay", d.table)
	case "08P01": // PgBouncer also uses this code for outages
		switch text := refusal.Message; {
		case strings.Contains(text, "authentication failed"), strings.Contains(text, "no such"):
			advice = "check the user, the password and the database's name"
		case strings.Contains(text, "unsupported startup parameter"):
			advice = "correct it, or remove it from the database's address"
		case strings.Contains(text, "statement pooling"):
			advice = "the pool must be in transaction mode or session mode"
		}
	}
	if advice == "" {
		return fmt.Errorf("the database reports: %w", refusal)
	}
	return permanentError{fmt.Errorf("the database reports: %s; %s", refusal.Message, advice)}
}

// refusesTLS reports whether the address demands TLS, and the server has none or is not trusted.
func (d Database) refusesTLS(err error) bool {
	if _, untrusted := errors.AsType[*tls.CertificateVerificationError](err); untrusted {
		return true
	}
	if _, untrusted := errors.AsType[x509.UnknownAuthorityError](err); untrusted { // with verify-ca, pgx verifies by itself
		return true
	}
	return d.needsTLS && strings.Contains(err.Error(), "server refused TLS")
}

// connect opens a connection that suppresses the cancel request that pgx sends after a deadline. Cancel requests can
// crash PgBouncer 1.18 and 1.19, and every statement has a statement_timeout anyway.
func (d Database) connect(ctx context.Context) (*pgx.Conn, error) {
	config, err := parseAddress(d.address) // the password in PGPASSFILE may have changed
	if err != nil {
		return nil, permanentError{err}
	}
	var connected atomic.Bool
	defer connected.Store(true)
	dial := config.DialFunc
	config.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		if connected.Load() {
			return nil, errors.ErrUnsupported
		}
		return dial(ctx, network, address)
	}
	return pgx.ConnectConfig(ctx, config)
}

// withConnection runs do on a new connection and then closes it. It is for interactive commands.
func (d Database) withConnection(ctx context.Context, do func(context.Context, *pgx.Conn) error) error {
	l := link{Database: d}
	defer l.close()
	return l.use(ctx, maxRoundTimeout, do)
}

// guards returns the statements that begin a transaction. Their timeouts end the transaction if the relay has
// given up or is frozen. They also turn row security off, so that a policy causes an error instead of silently
// hiding rows.
func guards(within time.Duration) string {
	return fmt.Sprintf(`SET LOCAL statement_timeout = %d; SET LOCAL idle_in_transaction_session_timeout = %[1]d;
		SET LOCAL tcp_user_timeout = %[1]d; SET LOCAL row_security = off;`, within.Milliseconds())
}

// settings returns guards plus planner settings that force index scans, because the statistics of an outbox table
// are always out of date.
func settings(within time.Duration) string {
	return guards(within) + `SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL enable_sort = off; SET LOCAL jit = off;
		SET LOCAL max_parallel_workers_per_gather = 0; SET LOCAL synchronous_commit = on;`
}

func lockTimeout(d time.Duration) string {
	return fmt.Sprintf("SET LOCAL lock_timeout = %d;", d.Milliseconds())
}

// codeLocked is the SQLSTATE that PostgreSQL returns when lock_timeout expires.
const codeLocked = "55P03"

func isLocked(err error) bool {
	refusal, ok := errors.AsType[*pgconn.PgError](err)
	return ok && refusal.Code == codeLocked
}

// isRejectedByTable reports whether a constraint (class 23) or a trigger's RAISE (class P0) has refused to change a row.
func isRejectedByTable(err error) bool {
	refusal, ok := errors.AsType[*pgconn.PgError](err)
	return ok && (strings.HasPrefix(refusal.Code, "23") || strings.HasPrefix(refusal.Code, "P0"))
}

// isReadOnly is true on a former primary after a switchover. Such a server still responds, but receives no new
// rows.
const isReadOnly = `current_setting('transaction_read_only')::boolean`

// guarded returns a function that runs do in a transaction with guards, at a primary.
func guarded(within time.Duration, do func(context.Context, *pgx.Conn) error) func(context.Context, *pgx.Conn) error {
	return func(ctx context.Context, conn *pgx.Conn) error {
		if _, err := conn.Exec(ctx, "BEGIN ISOLATION LEVEL READ COMMITTED;"+guards(within)+lockTimeout(responseTimeout)); err != nil {
			return err
		}
		var readOnly bool
		if err := conn.QueryRow(ctx, "SELECT "+isReadOnly).Scan(&readOnly); err != nil {
			return err
		}
		if readOnly {
			return pgconn.ErrReadOnlyConnection
		}
		if err := do(ctx, conn); err != nil {
			return err
		}
		_, err := conn.Exec(ctx, "COMMIT")
		return err
	}
}

// storable removes NUL bytes and replaces invalid UTF-8, both of which PostgreSQL rejects.
func storable(text string) string {
	return strings.ToValidUTF8(strings.ReplaceAll(text, "\x00", ""), "?")
}

// write sends statements as one message, which is one transaction.
func (d Database) write(ctx context.Context, conn *pgx.Conn, within time.Duration, statements string, args ...any) (pgconn.CommandTag, error) {
	const isolation = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED;" // whatever the database's default is
	return conn.Exec(ctx, isolation+settings(within)+d.table.sql(statements), append([]any{pgx.QueryExecModeSimpleProtocol}, args...)...)
}

// checkServer refuses a server with which the relay cannot work.
func checkServer(ctx context.Context, conn *pgx.Conn) error {
	var version int
	var encoding string
	const query = `SELECT current_setting('server_version_num')::int, current_setting('server_encoding')`
	switch err := conn.QueryRow(ctx, query).Scan(&version, &encoding); {
	case err != nil:
		return err
	case version < 130000:
		return permanentError{fmt.Errorf("the outbox needs PostgreSQL 13 or later, and this is %d", version/10000)}
	case encoding != "UTF8":
		return permanentError{fmt.Errorf("the outbox needs a database with the encoding UTF8, and this one has %s", encoding)}
	}
	return nil
}

// allColumns is a query that fails unless the table has all outbox columns.
const allColumns = `SELECT topic, key, value, key_bytes, value_bytes, headers, id, deliver_at, priority, seq, xid, created_at, error, retrying
	FROM {outbox} WHERE false;`

// locate returns an error with the outbox's location if it is outside the user's search_path, or if --table was
// omitted. The usual advice to create the outbox would produce a second, empty one.
func (d Database) locate(ctx context.Context, conn *pgx.Conn) error {
	const query = `SELECT coalesce(min(relnamespace::regnamespace || '.' || relname), '') FROM pg_class c
		WHERE to_regclass($2) IS NULL AND (relname = $1 OR $3) AND ` + isOutbox
	isDefault := d.table == Table{name: queuewire.OutboxTable}
	var other string
	if err := conn.QueryRow(ctx, query, d.table.name, d.table.quoted(""), isDefault).Scan(&other); err != nil || other == "" {
		return err
	}
	return permanentError{fmt.Errorf("this user finds no table %s, but there is the outbox %s; write --table %[2]s, and give the user USAGE on its schema", d.table, other)}
}

// check tests each privilege that the relay needs, without changing anything.
func (d Database) check(ctx context.Context, conn *pgx.Conn) error {
	if err := checkServer(ctx, conn); err != nil {
		return err
	}
	if err := d.locate(ctx, conn); err != nil {
		return err
	}
	_, err := conn.Exec(ctx, d.table.sql("BEGIN;"+settings(responseTimeout)+allColumns+`
		UPDATE {outbox} SET error = NULL, retrying = false WHERE false;
		DELETE FROM {outbox} WHERE false;
		INSERT INTO {lease} SELECT * FROM {lease} WHERE false;
		UPDATE {lease} SET holder = '' WHERE false`))
	if err != nil {
		return err
	}
	_, err = conn.Exec(ctx, "ROLLBACK") // sent separately, so that the check fails behind a statement-mode pool
	return err
}

// Init creates the tables. It reports false if they were there.
func (d Database) Init(ctx context.Context) (created bool, err error) {
	err = d.withConnection(ctx, func(ctx context.Context, conn *pgx.Conn) error {
		if err := checkServer(ctx, conn); err != nil {
			return err
		}
		// CREATE INDEX IF NOT EXISTS would wait for all writers, and stop new ones meanwhile.
		const missing = `SELECT to_regclass($1) IS NULL OR to_regclass($2) IS NULL OR to_regclass($3) IS NULL`
		t := d.table
		if err := conn.QueryRow(ctx, missing, t.quoted(""), t.quoted("_xid"), t.quoted("_relay")).Scan(&created); err != nil {
			return err
		}
		statements := t.sql(allColumns)
		if created { // IF NOT EXISTS alone fails if two programs create a table at once
			statements = "SELECT pg_advisory_xact_lock(hashtext('fanfold outbox init'));" + t.Schema() + statements
		}
		_, err := conn.Exec(ctx, statements)
		return err
	})
	return created, err
}
