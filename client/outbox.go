package client

import (
	"bytes"
	"cmp"
	"context"
	"database/sql"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kerr"
	"go.opentelemetry.io/otel/propagation"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// Execer is a PostgreSQL transaction: a [*sql.Tx], or the result of [Pgx].
type Execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// Pgx lets [PublishTx] use a pgx.Tx.
func Pgx[Tag any](tx interface {
	Exec(ctx context.Context, query string, args ...any) (Tag, error)
	Commit(ctx context.Context) error // excludes connection pools, which have no Commit
}) Execer {
	if tx == nil {
		return nil
	}
	return execFunc(func(ctx context.Context, query string, args ...any) error {
		_, err := tx.Exec(ctx, query, args...)
		return err
	})
}

type execFunc func(ctx context.Context, query string, args ...any) error

func (f execFunc) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	return nil, f(ctx, query, args...)
}

// PublishTx writes a message into the outbox, in the caller's transaction. If the transaction commits, `fanfold outbox
// relay` publishes the message at least once. Otherwise it is never published. PublishTx does not contact a broker.
//
// A message without an ID gets a random one. Its Delay counts from this call, and its TTL from when it is published.
// After an error, roll the transaction back.
func PublishTx(ctx context.Context, tx Execer, m Message) error {
	return Outbox{}.PublishTx(ctx, tx, m)
}

// Outbox selects an outbox table other than the default.
type Outbox struct {
	// Table is NAME or SCHEMA.NAME, as given to `fanfold outbox init`. Empty means fanfold_outbox.
	Table string
}

// topicName is what brokers allow, except that it is not "." or "..".
var topicName = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,249}$`)

// PublishTx is like the function [PublishTx].
func (o Outbox) PublishTx(ctx context.Context, tx Execer, m Message) error {
	if err := m.check(); err != nil {
		return err
	}
	if err := o.insert(ctx, tx, &m); err != nil {
		return fmt.Errorf("publish to %s through the outbox: %w", m.Topic, err)
	}
	return nil
}

func (o Outbox) insert(ctx context.Context, tx Execer, m *Message) error {
	table := cmp.Or(o.Table, queuewire.OutboxTable)
	switch _, isPool := tx.(*sql.DB); {
	case isPool || tx == nil || tx == (*sql.Tx)(nil):
		return errNoTransaction
	case !queuewire.OutboxName.MatchString(table):
		return fmt.Errorf("the table %q: %s", table, queuewire.OutboxNameRule)
	case !topicName.MatchString(m.Topic) || m.Topic == "." || m.Topic == "..":
		return errors.New("a topic's name has 1 to 249 letters, digits, dots, hyphens and underscores")
	case !m.EventTime.IsZero():
		return errors.New("the outbox cannot store an EventTime; put the time into the value or a header")
	}
	id, list, err := m.outboxHeaders(ctx)
	if err != nil {
		return err
	}
	if size := len(m.Key) + len(m.Value) + len(list) + len(id); size > queuewire.OutboxRowBytes {
		return fmt.Errorf("it has %d bytes, and the relay publishes at most %d: %w", size, queuewire.OutboxRowBytes, kerr.MessageTooLarge)
	}
	var delayMillis any
	if m.Delay > 0 {
		delayMillis = float64(max(m.Delay.Milliseconds(), 1))
	}
	key, keyBytes := textOrBytes(m.Key)
	value, valueBytes := textOrBytes(m.Value)
	quoted := `"` + strings.Replace(table, ".", `"."`, 1) + `"`
	if err := requireTransaction(ctx, tx, quoted); err != nil {
		return err
	}
	statement := `INSERT INTO ` + quoted + ` (topic, key, key_bytes, value, value_bytes, headers, id, priority, deliver_at)
		VALUES ($1, $2, $3, $4, $5, $6::text::jsonb, $7, $8, clock_timestamp() + $9::float8 * interval '1 millisecond')`
	_, err = tx.ExecContext(ctx, statement, m.Topic, key, keyBytes, value, valueBytes, string(list), id, int64(m.Priority), delayMillis)
	return err
}

var errNoTransaction = errors.New("it needs a transaction, from BeginTx")

// requireTransaction takes the lock that the INSERT would take, which PostgreSQL refuses outside a transaction.
// There the row would outlive the rollback of what it belongs to.
func requireTransaction(ctx context.Context, tx Execer, table string) error {
	_, err := tx.ExecContext(ctx, "LOCK TABLE "+table+" IN ROW EXCLUSIVE MODE")
	var refusal interface{ SQLState() string }
	if errors.As(err, &refusal) && refusal.SQLState() == "25P01" {
		return errNoTransaction
	}
	return err
}

// outboxHeaders returns the message's id, and its other headers as a list in JSON.
func (m *Message) outboxHeaders(ctx context.Context) (id string, list []byte, err error) {
	all := m.outgoingHeaders()
	propagation.TraceContext{}.Inject(ctx, headers{&all})
	var entries []queuewire.OutboxHeader
	for _, h := range all {
		entry := queuewire.OutboxHeader{Key: h.Key}
		switch {
		case h.Key == headerID:
			id = cmp.Or(id, string(h.Value))
			continue
		case h.Key == headerAfter && m.Delay > 0: // the relay sets what is left of it
			continue
		case !isText([]byte(h.Key)):
			return "", nil, fmt.Errorf("the name of the header %q is not valid text", h.Key)
		case !isText(h.Value):
			entry.Value = new(base64.StdEncoding.EncodeToString(h.Value))
			entry.Encoding = "base64"
		case h.Value != nil:
			entry.Value = new(string(h.Value))
		}
		entries = append(entries, entry)
	}
	if !isText([]byte(id)) {
		return "", nil, fmt.Errorf("the ID %q is not valid text", id)
	}
	list, err = json.Marshal(append([]queuewire.OutboxHeader{}, entries...))
	return cmp.Or(id, uuid.NewString()), list, err
}

// isText reports whether PostgreSQL can store the bytes as text.
func isText(b []byte) bool { return utf8.Valid(b) && bytes.IndexByte(b, 0) < 0 }

// textOrBytes returns the arguments for a column of text and its twin for bytes. Drivers agree only on an untyped nil.
func textOrBytes(b []byte) (text, raw any) {
	switch {
	case b == nil:
		return nil, nil
	case isText(b):
		return string(b), nil
	}
	return nil, b
}
