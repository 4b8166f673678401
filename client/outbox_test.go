//go:build ci

package client_test

import (
	"context"
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/client"
)

// untouched is a transaction that must see no statement. An error in PostgreSQL would abort a real one.
type untouched struct{ t *testing.T }

func (u untouched) ExecContext(_ context.Context, query string, _ ...any) (sql.Result, error) {
	u.t.Errorf("it has got %s", query)
	return nil, nil
}

// cmd/fanfold has the tests with a real PostgreSQL.
func TestPublishTxRefusesMistakes(t *testing.T) {
	refuses := func(want string, err error) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	for want, m := range map[string]client.Message{
		"no topic":   {},
		"letters":    {Topic: "a b"},
		"365 days":   {Topic: "t", Delay: 400 * 24 * time.Hour},
		"ten years":  {Topic: "t", TTL: -1},
		"at most":    {Topic: "t", Value: make([]byte, 9<<20)},
		"the ID":     {Topic: "t", ID: "\xff"},
		"the header": {Topic: "t", Headers: []client.Header{{Key: "\x00"}}},
	} {
		refuses(want, client.PublishTx(t.Context(), untouched{t}, m))
	}
	m := client.Message{Topic: "t"}
	refuses("SCHEMA.NAME", client.Outbox{Table: `a"b`}.PublishTx(t.Context(), untouched{t}, m))
	refuses("needs a transaction", client.PublishTx(t.Context(), &sql.DB{}, m))
	refuses("needs a transaction", client.PublishTx(t.Context(), client.Tx(t.Context()), m))
}
