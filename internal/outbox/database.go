package outbox

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// answerWithin is how long the database may take for a connection, or for a small statement.
const answerWithin = 5 * time.Second

// A Database says where an outbox is. It holds no connection.
type Database struct {
	config *pgx.ConnConfig
	table  Table
}

// errAddress does not quote the address: nobody can tell which part of a malformed one is the password.
var errAddress = errors.New("the database's address cannot be read, or names a file that cannot be read; " +
	"write postgres://USER:PASSWORD@HOST:PORT/NAME?sslmode=MODE, with %40 for @, %2F for /, %3F for ?, %23 for # and %25 for % in a name or password")

// NewDatabase reads a URL or libpq's keywords. The variables PGHOST, PGPASSWORD and so on fill in the rest.
func NewDatabase(address string, table Table) (Database, error) {
	if ambiguous(address) {
		return Database{}, errAddress
	}
	config, err := pgx.ParseConfig(address)
	if err != nil {
		return Database{}, errAddress
	}
	config.DefaultQueryExecMode = pgx.QueryExecModeCacheDescribe // it names no statement, and parses it in each execution
	config.RuntimeParams["client_encoding"] = "UTF8"
	if config.RuntimeParams["application_name"] == "" {
		config.RuntimeParams["application_name"] = "fanfold outbox"
	}
	if config.ConnectTimeout == 0 {
		config.ConnectTimeout = answerWithin
	}
	if config.ValidateConnect == nil { // of several hosts, it finds the primary
		config.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite
	}
	return Database{config: config, table: table}, nil
}

// ambiguous reports whether a part of the password could be taken for a host or another name, which errors show.
func ambiguous(address string) bool {
	scheme, rest, isURL := strings.Cut(address, "://")
	if !isURL || strings.Contains(scheme, "=") {
		return false
	}
	if scheme != "postgres" && scheme != "postgresql" {
		return true
	}
	at := strings.LastIndex(rest, "@")
	return at >= 0 && strings.ContainsAny(rest[:at], "@/?#")
}

// A mistake is an error that waiting does not cure.
type mistake struct{ error }

func (m mistake) Unwrap() error { return m.error }

func isMistake(err error) bool {
	_, ok := errors.AsType[mistake](err)
	return ok
}

// explain says what to do about an error of the database, and marks mistakes.
func (d Database) explain(err error) error {
	if err == nil || isMistake(err) {
		return err
	}
	if errors.Is(err, pgconn.ErrReadOnlyConnection) {
		return mistake{errors.New("the database is read-only, as a standby is; connect to the primary")}
	}
	refusal, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return fmt.Errorf("the database does not answer: %w", err)
	}
	advice := ""
	switch refusal.Code {
	case "28000", "28P01":
		advice = "check the user, the password and pg_hba.conf"
	case "3D000", "3F000":
		advice = "create it first, or check its name"
	case "42P01":
		advice = "create the tables with: fanfold outbox init --table " + d.table.String()
	case "42703":
		advice = "this table is no outbox of Fanfold; choose another name with --table"
	case "42501":
		advice = fmt.Sprintf("init needs CREATE in the schema; the other verbs need SELECT, UPDATE and DELETE on %s, and SELECT, INSERT and UPDATE on %[1]s_relay", d.table)
	case "08P01": // PgBouncer has this one code for outages too
		switch text := refusal.Message; {
		case strings.Contains(text, "authentication failed"), strings.Contains(text, "no such"):
			advice = "check the user, the password and the database's name"
		case strings.Contains(text, "statement pooling"):
			advice = "the pool must be in transaction mode or session mode"
		}
	}
	if advice == "" {
		return fmt.Errorf("the database says: %w", refusal)
	}
	return mistake{fmt.Errorf("the database says: %s; %s", refusal.Message, advice)}
}

// A link is one connection, which is made when it is needed. One goroutine uses it.
type link struct {
	Database
	conn *pgx.Conn
}

// use runs do within a time. After an error the connection's state is not known, so it is closed.
func (l *link) use(ctx context.Context, within time.Duration, do func(context.Context, *pgx.Conn) error) error {
	if l.conn == nil {
		conn, err := pgx.ConnectConfig(ctx, l.config)
		if err != nil {
			return l.explain(err)
		}
		l.conn = conn
	}
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	err := do(ctx, l.conn)
	if err != nil {
		l.close()
	}
	return l.explain(err)
}

func (l *link) close() {
	if l.conn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = l.conn.Close(ctx) // it is closed whatever the result
	l.conn = nil
}

// once runs do on a connection of its own, for a verb that a person waits for.
func (d Database) once(ctx context.Context, do func(context.Context, *pgx.Conn) error) error {
	l := link{Database: d}
	defer l.close()
	return l.use(ctx, longestPatience, do)
}

// settings returns statements for the beginning of a transaction. They keep it from outliving a relay that
// has given up. They also choose the indexes, because the statistics of a queue's table are always out of date.
// Row security would hide rows in silence; turned off, it is an error.
func settings(within time.Duration) string {
	return fmt.Sprintf(`SET LOCAL statement_timeout = %d; SET LOCAL idle_in_transaction_session_timeout = %[1]d;
		SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL enable_sort = off; SET LOCAL jit = off;
		SET LOCAL max_parallel_workers_per_gather = 0; SET LOCAL row_security = off; SET LOCAL synchronous_commit = on;`, within.Milliseconds())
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
		return mistake{fmt.Errorf("the outbox needs PostgreSQL 13 or later, and this is %d", version/10000)}
	case encoding != "UTF8":
		return mistake{fmt.Errorf("the outbox needs a database with the encoding UTF8, and this one has %s", encoding)}
	}
	return nil
}

// allColumns fails if the table is not an outbox.
const allColumns = `SELECT topic, key, value, key_bytes, value_bytes, headers, id, deliver_at, priority, seq, xid, created_at, error, retrying
	FROM {outbox} WHERE false;`

// check tries each right that the relay needs, and changes nothing.
func (d Database) check(ctx context.Context, conn *pgx.Conn) error {
	if err := checkServer(ctx, conn); err != nil {
		return err
	}
	_, err := conn.Exec(ctx, d.table.sql("BEGIN;"+settings(answerWithin)+allColumns+`
		UPDATE {outbox} SET error = NULL, retrying = false WHERE false;
		DELETE FROM {outbox} WHERE false;
		INSERT INTO {lease} SELECT * FROM {lease} WHERE false;
		UPDATE {lease} SET holder = '' WHERE false`))
	if err != nil {
		return err
	}
	_, err = conn.Exec(ctx, "ROLLBACK") // on its own, so that a pool in statement mode objects
	return err
}

// Init creates the tables. It reports false if they were there.
func (d Database) Init(ctx context.Context) (created bool, err error) {
	err = d.once(ctx, func(ctx context.Context, conn *pgx.Conn) error {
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
