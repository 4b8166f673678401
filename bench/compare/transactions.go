//go:build linux

package main

import (
	"errors"

	"github.com/fanfold/fanfold/bench"
)

// transactionRecords are those of one transaction.
const transactionRecords = 100

// transactions has so many producers write one transaction after the other.
func transactions(producers int) func(t *turn) (measured, error) {
	return func(t *turn) (measured, error) {
		l := t.load(bench.Load{RecordBytes: 1024, Linger: -1, Clients: producers})
		var s *span
		s, l.Watch = watch(t.server.pids()...)
		r, err := bench.Transactions(t.ctx, l, transactionRecords)
		if err != nil {
			return measured{}, err
		}
		m := measured{Values: sample{}, Ack: r.Ack, Verified: r.Acked}
		s.into(m.Values, 0)
		if r.Ack == nil || r.Commit == nil {
			return m, errors.New("no transaction was committed in the time that counts")
		}
		m.Values[transactionsRate], m.Values[transactionP99] = r.RecordsPerSecond, r.Ack.P99
		m.Values[commitP50], m.Values[commitP99] = r.Commit.P50, r.Commit.P99
		return m, s.err
	}
}
