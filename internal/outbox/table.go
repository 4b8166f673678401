package outbox

import (
	_ "embed" // for the schema
	"errors"
	"fmt"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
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

// createSchema avoids CREATE SCHEMA IF NOT EXISTS, which needs CREATE on the database even if the schema exists.
// It is a single line, because some migration tools end a statement at each line that ends with a semicolon.
const createSchema = `DO $$ BEGIN IF to_regnamespace('"%s"') IS NULL THEN CREATE SCHEMA "%[1]s"; END IF; END $$;` + "\n\n"

// Schema returns the statements that create the tables, and their schema if the name has one. They can be run again,
// and can be pasted into a JavaScript template literal.
func (t Table) Schema() string {
	tables := strings.ReplaceAll(t.sql(schema), "{name}", t.name)
	if t.schema == "" {
		return tables
	}
	return fmt.Sprintf(createSchema, t.schema) + tables
}
