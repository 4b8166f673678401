package libraries

import (
	"strconv"
	"strings"

	"github.com/fanfold/fanfold/internal/testing/pgtest"
)

func publishByOutbox(s *stage) {
	s.relay(withAllOptions)
	s.awaitAllOptions()
}

func tasksByOutbox(s *stage) {
	s.relay(messagesNamed("a", "b"))
	s.runsOnly("a/1 b/1")
}

// relay gives the program only INSERT in the database, and the relay only the right to publish.
func (s *stage) relay(messages []Message) {
	s.create(settings{"priorities": true})
	pg := pgtest.Start(s.T)
	db := pg.Connect(s.T)
	outbox := []string{"--database", pg.URL("postgres"), "--table", outboxTable}
	s.cluster.command(s.T, append([]string{"outbox", "init"}, outbox...)...)
	_, err := db.Exec(s.Context(), "CREATE USER shop PASSWORD '"+pgtest.Password+"'; GRANT USAGE ON SCHEMA fanfold TO shop; GRANT INSERT ON "+outboxTable+" TO shop")
	must(s.T, err)
	s.finish(Plan{Verb: PublishTx, Database: pg.URL("shop"), Table: outboxTable, Messages: messages})
	count := func() (rows int) {
		must(s.T, db.QueryRow(s.Context(), "SELECT count(*) FROM "+outboxTable).Scan(&rows))
		return rows
	}
	s.equal("the rows", count(), strconv.Itoa(len(messages)))
	start(s.T, append([]string{fanfold, "outbox", "relay"}, outbox...), "FANFOLD_PROFILE=none", "FANFOLD_BROKERS="+strings.Join(s.cluster.brokers, ","),
		"FANFOLD_TLS_CA="+s.cluster.ca(), "FANFOLD_USER="+publisher, "FANFOLD_PASSWORD="+s.cluster.password)
	await(s.T, "an empty outbox", func() bool { return count() == 0 })
}
