package message

import (
	"bytes"
	"encoding/json"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/protocol/record"
)

// A dead-letter exchange changes a message: its route, its expiration and the headers about deaths. A redrive that has
// only the dead letter undoes that with what x-death says. Notes are headers of the dead letter for what that cannot say:
// an entry has only the route of its first time, and no queue's priority. Dead letters of earlier releases have none.

const (
	noteExchange = queuewire.DeadOriginal + headerExchange
	noteKey      = queuewire.DeadOriginal + headerKey // without a value: the record was not published over AMQP
	notePriority = queuewire.DeadOriginal + queuewire.HeaderPriority
)

// copyMarks are the headers of a redriven copy. They are no part of its message, and stay with its record.
var copyMarks = []string{queuewire.HeaderOrigin, queuewire.HeaderRedriven}

// Notes returns the headers that the dead letter of m needs for Revive. own are those of m's record.
func (m *Message) Notes(own []record.RecordHeader) (notes []record.RecordHeader) {
	add := func(name string, value []byte) {
		notes = append(notes, record.RecordHeader{Key: []byte(name), Value: value})
	}
	if indexOf(own, headerKey) < 0 {
		add(noteKey, nil)
	} else {
		add(noteExchange, []byte(m.Exchange))
		add(noteKey, append([]byte{}, m.Key...))
	}
	if i := indexOf(own, queuewire.HeaderPriority); i >= 0 {
		add(notePriority, own[i].Value)
	} else if m.Priority() > 0 {
		add(notePriority, nil)
	}
	for _, name := range copyMarks {
		if i := indexOf(own, name); i >= 0 {
			add(queuewire.DeadOriginal+name, own[i].Value)
		}
	}
	return notes
}

// Revive returns the headers that a job had before an exchange routed its dead letter. letter are all headers of that.
// It returns nil if the job's queue has not routed it, although an earlier one may have.
func Revive(letter []record.RecordHeader) []record.RecordHeader {
	var dead Message
	dead.FromRecord("", nil, nil, letter)
	if !dead.Died || indexOf(letter, noteKey) < 0 && !dead.diedLast(letter) {
		return nil
	}
	m := dead.alive()
	exchange, key := indexOf(letter, noteExchange), indexOf(letter, noteKey)
	if exchange >= 0 && key >= 0 {
		m.Exchange, m.Key = string(letter[exchange].Value), string(letter[key].Value)
	}
	_, headers := m.Record()
	if key >= 0 && letter[key].Value == nil {
		headers = withoutAMQP(headers)
	}
	set := func(name string, value []byte) {
		headers = slices.DeleteFunc(headers, func(h record.RecordHeader) bool { return string(h.Key) == name })
		if value != nil {
			headers = append(headers, record.RecordHeader{Key: []byte(name), Value: value})
		}
	}
	if i := indexOf(letter, notePriority); i >= 0 {
		set(queuewire.HeaderPriority, letter[i].Value)
	} else if m.Priority() > 0 { // the dead letter is from a release without notes
		set(queuewire.HeaderPriority, strconv.AppendUint(nil, uint64(m.Priority()), 10))
	}
	for _, name := range copyMarks {
		if i := indexOf(letter, queuewire.DeadOriginal+name); i >= 0 {
			set(name, letter[i].Value)
		}
	}
	return headers
}

// diedLast reports whether the last entry of x-death is by the queue that has written a dead letter without notes.
func (m *Message) diedLast(letter []record.RecordHeader) bool {
	var trail queuewire.Trail
	i := indexOf(letter, queuewire.DeadTrail)
	if i < 0 || json.Unmarshal(letter[i].Value, &trail) != nil || len(trail.Queues) == 0 {
		return false
	}
	queue, _ := m.Header("x-last-death-queue")
	topic := trail.Queues[0].Topic
	if _, escaped, ok := strings.Cut(topic, "--."); ok && strings.HasPrefix(topic, "v.") { // see catalog.Name
		topic, _ = url.PathUnescape(strings.ReplaceAll(escaped, "--", "%")) // a name that ends in a hash does not match
	}
	return len(trail.Queues) == 1 || queue == topic
}

// alive undoes DeadLetter.
func (m *Message) alive() *Message {
	deaths, recent := m.deaths()
	if !m.Died || len(deaths) == 0 {
		return m
	}
	last, earlier := deaths[0], deaths[1:]
	alive := &Message{Properties: m.Properties, Body: m.Body, Died: recent > 1}
	if alive.Died {
		alive.OldDeaths = m.OldDeaths
	}
	alive.Exchange, _ = last["exchange"].(string)
	set := frame.Table{}
	keys, _ := last["routing-keys"].([]any)
	if len(keys) > 0 {
		alive.Key, _ = keys[0].(string)
	}
	if count, _ := frame.Integer(last["count"]); count > 1 { // the entry is of the first time, and the message has lost the rest then
		last["count"] = count - 1
		earlier = slices.Insert(earlier, min(1, len(earlier)), last)
	} else {
		if _, kept := m.Header("CC"); !kept && len(keys) > 1 {
			set["CC"] = keys[1:]
		}
		if expiration, ok := last["original-expiration"].(string); ok {
			alive.Properties[frame.Expiration] = []byte(expiration)
		}
	}
	if len(earlier) > 0 {
		all := make([]any, len(earlier))
		for i := range earlier {
			all[i] = earlier[i]
		}
		set["x-death"] = all
		for _, part := range []string{"queue", "reason", "exchange"} {
			set["x-last-death-"+part] = earlier[0][part]
		}
		alive.SetHeaders(set)
		return alive
	}
	alive.SetHeaders(set, "x-death", "x-first-death-queue", "x-first-death-reason", "x-first-death-exchange",
		"x-last-death-queue", "x-last-death-reason", "x-last-death-exchange")
	if len(alive.Properties[frame.Headers]) == 0 {
		alive.Properties[frame.Headers] = nil
	}
	return alive
}

// withoutAMQP undoes FromRecord for the headers of a record that was published over another protocol.
func withoutAMQP(headers []record.RecordHeader) []record.RecordHeader {
	plain := []record.RecordHeader{}
	for _, h := range headers {
		name, escaped := bytes.CutPrefix(h.Key, []byte(escapePrefix))
		switch {
		case escaped && bytes.HasPrefix(name, []byte("fanfold.")): // its plain form follows, or it is the record's key
		case !escaped && bytes.HasPrefix(name, []byte("amqp.")):
		default:
			plain = append(plain, record.RecordHeader{Key: name, Value: h.Value})
		}
	}
	return plain
}
