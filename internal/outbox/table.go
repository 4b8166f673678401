package outbox

import (
	_ "embed" // for the schema
	"errors"
	"strings"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// A Table is the checked name of an outbox, which may have a schema.
type Table struct{ schema, name string }

// ParseTable reads NAME or SCHEMA.NAME. Its error does not repeat the text, which may be a misplaced URL.
func ParseTable(text string) (Table, error) {
	parts := queuewire.OutboxName.FindStringSubmatch(text)
	if parts == nil {
		return Table{}, errors.New(queuewire.OutboxNameRule)
	}
	return Table{schema: parts[1], name: parts[2]}, nil
}

func (t Table) String() string {
	if t.schema == "" {
		return t.name
	}
	return t.schema + "." + t.name
}

// quoted returns the name with a suffix, as SQL has it.
func (t Table) quoted(suffix string) string {
	name := `"` + t.name + suffix + `"`
	if t.schema == "" {
		return name
	}
	return `"` + t.schema + `".` + name
}

// sql fills the names of the tables into a statement.
func (t Table) sql(statement string) string {
	statement = strings.ReplaceAll(statement, "{outbox}", t.quoted(""))
	return strings.ReplaceAll(statement, "{lease}", t.quoted("_relay"))
}

//go:embed schema.sql
var schema string

// Schema returns the statements that create the tables. They can be run again.
func (t Table) Schema() string {
	return strings.ReplaceAll(t.sql(schema), "{name}", t.name)
}
