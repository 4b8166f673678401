package admin

import (
	"cmp"
	"strconv"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
)

// WorkerRow is a worker as a table shows it.
type WorkerRow struct {
	ID, Name, Protocol, User, Address, Prefetch string
	Held                                        int64
	For                                         string // how long it has had its oldest job
	Note                                        string
}

// WorkerRows returns the workers for people.
func WorkerRows(s *QueueState, now time.Time) []WorkerRow {
	partitions := map[string]string{}
	for i := range s.Members {
		partitions[s.Members[i].ID] = units.FormatNumbers(s.Members[i].Assigned[0].Partitions)
	}
	age := func(since int64) string { return units.FormatAge(max(0, now.UnixMilli()-since)) }
	rows := make([]WorkerRow, len(s.Workers))
	for i := range s.Workers {
		w, row := &s.Workers[i], &rows[i]
		*row = WorkerRow{w.ID, w.Label(), cmp.Or(w.Protocol, "-"), cmp.Or(w.User, "-"), cmp.Or(w.Address, "-"), "-", w.Held, "-", ""}
		if w.Prefetch > 0 {
			row.Prefetch = strconv.Itoa(w.Prefetch)
		} else if w.Protocol == queuewire.AMQP {
			row.Prefetch = "no limit"
		}
		if w.HeldSince > 0 {
			row.For = age(w.HeldSince)
		}
		switch {
		case w.Protocol == queuewire.Kafka && w.Node < 0 && s.Registered:
			row.Note = "member " + w.ID + ", not fetching"
		case partitions[w.ID] != "":
			row.Note = "member " + w.ID + ", partitions " + partitions[w.ID]
		case w.Cancelled:
			row.Note = "cancelled"
		case w.Standby:
			row.Note = "stands by"
		case w.AutoAck:
			row.Note = "auto-ack"
		case w.Waiting > 0:
			row.Note = units.Plural(int64(w.Waiting), "open poll")
		case w.LastSeen > 0:
			row.Note = "seen " + age(w.LastSeen) + " ago"
		case w.Name != "":
			row.Note = w.Tag
		}
	}
	return rows
}
