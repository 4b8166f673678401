package queuewire

import "regexp"

// What the Go library and the relay agree on about the outbox, a table in PostgreSQL.
const (
	// OutboxTable is its name unless the user gives another.
	OutboxTable = `fanfold_outbox`
	// OutboxNameRule says what OutboxName matches.
	OutboxNameRule = "a table is NAME or SCHEMA.NAME, of a-z, 0-9 and _, and its name has at most 50 characters"
	// OutboxRowBytes limits a row's key, value, id and headers together.
	OutboxRowBytes = 8 << 20
)

// OutboxName matches a schema and a name. It leaves room for the suffixes of indexes in PostgreSQL's 63 bytes.
var OutboxName = regexp.MustCompile(`^(?:([a-z_][a-z0-9_]{0,62})\.)?([a-z_][a-z0-9_]{0,49})$`)

// An OutboxHeader is an entry of the list in the column headers. It has the form of the HTTP API.
type OutboxHeader struct {
	Key      string  `json:"key"`
	Value    *string `json:"value"`
	Encoding string  `json:"value_encoding,omitempty"` // base64, or empty
}
