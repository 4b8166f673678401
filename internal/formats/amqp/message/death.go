package message

import (
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
)

// The reasons why a queue gives a message up.
const (
	Rejected      = "rejected"
	Expired       = "expired"
	MaxLength     = "maxlen"
	DeliveryLimit = "delivery_limit"
)

// mostDeaths is how many entries x-death keeps.
const mostDeaths = 100

// Death says that a queue has given a message up.
type Death struct {
	Queue, Reason string
	Time          time.Time
	Exchange      string  // where the dead letter goes
	Key           *string // nil: it keeps its routing keys
}

// DeadLetter returns the message as the dead-letter exchange gets it. cycle has the queues that it must
// not reach again, because no client has rejected or published it since it was there.
func (m *Message) DeadLetter(d Death) (dead *Message, cycle []string) {
	deaths, recent := m.deaths()
	set := frame.Table{"x-last-death-queue": d.Queue, "x-last-death-reason": d.Reason, "x-last-death-exchange": m.Exchange}
	if len(deaths) == 0 {
		set["x-first-death-queue"], set["x-first-death-reason"], set["x-first-death-exchange"] = d.Queue, d.Reason, m.Exchange
	}
	entry := m.entryOf(d)
	if i := slices.IndexFunc(deaths, func(t frame.Table) bool { return t["queue"] == d.Queue && t["reason"] == d.Reason }); i >= 0 {
		count, _ := frame.Integer(deaths[i]["count"])
		entry = deaths[i]
		entry["count"], deaths = count+1, slices.Delete(deaths, i, i+1)
		if i < recent {
			recent--
		}
	}
	var all []any
	rejected := false
	for i, t := range slices.Insert(deaths[:min(len(deaths), mostDeaths-1)], 0, entry) {
		all, rejected = append(all, t), rejected || t["reason"] == Rejected
		if queue, ok := t["queue"].(string); ok && !rejected && i <= recent {
			cycle = append(cycle, queue)
		}
	}
	set["x-death"] = all
	dead = &Message{Exchange: d.Exchange, Key: m.Key, Properties: m.Properties, Body: m.Body, Died: true}
	dead.OldDeaths = uint8(max(0, len(all)-1-recent))
	dead.Properties[frame.Expiration] = nil
	if d.Key == nil {
		dead.SetHeaders(set)
	} else {
		dead.Key = *d.Key
		dead.SetHeaders(set, "CC")
	}
	return dead, cycle
}

// deaths returns the entries of x-death, and how many of the first ones the broker has written since the message
// was published.
func (m *Message) deaths() (all []frame.Table, recent int) {
	value, _ := m.Header("x-death")
	entries, _ := value.([]any)
	for _, one := range entries {
		if t, ok := one.(frame.Table); ok {
			all = append(all, t)
		}
	}
	if m.Died {
		recent = max(0, len(all)-int(m.OldDeaths))
	}
	return all, recent
}

func (m *Message) entryOf(d Death) frame.Table {
	keys := []any{m.Key}
	more, _ := m.MoreKeys("CC") // a header that is no array has none
	for _, key := range more {
		keys = append(keys, key)
	}
	entry := frame.Table{
		"count": int64(1), "reason": d.Reason, "queue": d.Queue, "time": frame.Timestamp(d.Time.Unix()), "exchange": m.Exchange, "routing-keys": keys,
	}
	if expiration := m.Properties[frame.Expiration]; expiration != nil {
		entry["original-expiration"] = string(expiration)
	}
	return entry
}
