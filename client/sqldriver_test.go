package client_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
)

// A database in memory that knows what the tests need: INSERT of one value, and SELECT that looks
// for one or counts. Ids of handled_messages are unique. A transaction has the database for
// itself until it ends.
type table struct {
	free chan struct{} // has an entry while there is no transaction
	rows map[string][]string
}

func newDatabase() *sql.DB {
	d := &table{free: make(chan struct{}, 1), rows: map[string][]string{}}
	d.free <- struct{}{}
	return sql.OpenDB(d)
}

func openTable(t *testing.T) *sql.DB {
	db := newDatabase()
	t.Cleanup(func() { must(t, db.Close()) })
	return db
}

func (d *table) Connect(context.Context) (driver.Conn, error) { return &tableConn{table: d}, nil }
func (d *table) Driver() driver.Driver                        { return nil }

type tableConn struct {
	table *table
	new   map[string][]string // of the transaction; nil: there is none
}

func (c *tableConn) Prepare(string) (driver.Stmt, error) { return nil, errors.New("not needed") }
func (c *tableConn) Close() error                        { return nil }
func (c *tableConn) Begin() (driver.Tx, error)           { return nil, errors.New("not needed") }

func (c *tableConn) BeginTx(ctx context.Context, _ driver.TxOptions) (driver.Tx, error) {
	select {
	case <-c.table.free:
		c.new = map[string][]string{}
		return c, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (c *tableConn) Commit() error {
	for name, rows := range c.new {
		c.table.rows[name] = append(c.table.rows[name], rows...)
	}
	return c.Rollback()
}

func (c *tableConn) Rollback() error {
	c.new = nil
	c.table.free <- struct{}{}
	return nil
}

func (c *tableConn) ExecContext(_ context.Context, query string, args []driver.NamedValue) (driver.Result, error) {
	var name string
	if _, err := fmt.Sscanf(query, "INSERT INTO %s (id) VALUES (?)", &name); err != nil || c.new == nil {
		return nil, fmt.Errorf("%q: %w", query, err)
	}
	id := args[0].Value.(string)
	if name == "handled_messages" && strings.Contains(strings.Join(c.table.rows[name], "\n")+"\n", id+"\n") {
		return nil, errors.New("the key exists")
	}
	c.new[name] = append(c.new[name], id)
	return driver.RowsAffected(1), nil
}

func (c *tableConn) QueryContext(_ context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	<-c.table.free
	defer func() { c.table.free <- struct{}{} }()
	name := strings.Fields(query)[3]
	if len(args) == 0 {
		return &oneRow{value: int64(len(c.table.rows[name]))}, nil
	}
	for _, id := range c.table.rows[name] {
		if id == args[0].Value {
			return &oneRow{value: 1}, nil
		}
	}
	return &oneRow{read: true}, nil
}

type oneRow struct {
	value int64
	read  bool
}

func (*oneRow) Columns() []string { return []string{"n"} }
func (*oneRow) Close() error      { return nil }

func (r *oneRow) Next(to []driver.Value) error {
	if r.read {
		return io.EOF
	}
	r.read, to[0] = true, r.value
	return nil
}
