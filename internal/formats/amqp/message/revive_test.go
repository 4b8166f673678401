package message

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/protocol/record"
)

func headersOf(pairs ...string) (headers []record.RecordHeader) {
	for pair := range slices.Chunk(pairs, 2) {
		headers = append(headers, record.RecordHeader{Key: []byte(pair[0]), Value: []byte(pair[1])})
	}
	return headers
}

// routed returns the headers of the dead letter of a record, without and with the notes.
func routed(own []record.RecordHeader, d Death) (plain, noted []record.RecordHeader) {
	var m Message
	m.FromRecord(d.Queue, []byte("key"), nil, own)
	dead, _ := m.DeadLetter(d)
	_, plain = dead.Record()
	return plain, slices.Concat(plain, m.Notes(own))
}

// asDelivered says what a consumer and the queue see of a record.
func asDelivered(headers []record.RecordHeader) string {
	var m Message
	m.FromRecord("orders", []byte("key"), nil, headers)
	entries := map[string]any{}
	for f := range frame.Fields(m.Properties[frame.Headers]) {
		entries[string(f.Name)] = f.Decode()
	}
	m.Properties[frame.Headers] = nil
	for _, name := range []string{queuewire.HeaderPriority, queuewire.HeaderOrigin} {
		if i := indexOf(headers, name); i >= 0 {
			entries["record: "+name] = string(headers[i].Value)
		}
	}
	return fmt.Sprintf("%q %q %q %v died %t", m.Exchange, m.Key, m.Properties, entries, m.Died)
}

func TestRevive(t *testing.T) {
	now := time.Unix(1700000000, 0)
	parked := Death{Queue: "orders", Reason: Rejected, Time: now, Exchange: "failed", Key: new("parked")}
	back := Death{Queue: "retry", Reason: Expired, Time: now, Exchange: "shop", Key: new("order.paid")}
	m := Message{Exchange: "shop", Key: "order.paid"}
	m.Properties[frame.Priority], m.Properties[frame.Expiration] = []byte{7}, []byte("60000")
	m.SetHeaders(frame.Table{"retries": int32(2), "CC": []any{"audit"}})
	_, published := m.Record()
	published = slices.Clip(published)

	first, _ := routed(published, parked)
	second, _ := routed(first, back)
	var again Message // a client publishes the dead letter by another route, with its x-death
	again.FromRecord("", nil, nil, first)
	again.Exchange, again.Key, again.Died = "", "orders", false
	_, republished := again.Record()

	for name, own := range map[string][]record.RecordHeader{
		"with the queue's priority":     append(published, headersOf(queuewire.HeaderPriority, "5")...),
		"in a queue without priorities": published,
		"a copy":                        append(published, headersOf(queuewire.HeaderOrigin, "{}")...),
		"after a round of retries":      second,
		"published again":               republished,
		"without headers":               headersOf(headerKey, "orders"),
	} {
		_, letter := routed(own, parked)
		if got, want := asDelivered(Revive(letter)), asDelivered(own); got != want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, want)
		}
	}

	old := append(published, headersOf(queuewire.HeaderPriority, "7")...)
	withoutNotes, _ := routed(old, parked)
	trail := func(topics ...string) []record.RecordHeader {
		var all queuewire.Trail
		for _, topic := range topics {
			all.Add(queuewire.Stay{Topic: topic})
		}
		return slices.Concat(withoutNotes, headersOf(queuewire.DeadTrail, string(all.Encode())))
	}
	if got := Revive(trail("orders", "parked")); got != nil {
		t.Errorf("a job that was routed to its queue, and has failed there without a route, gets the headers %q", got)
	}
	if Revive(trail("earlier", "v.prod--.--6Frders")) == nil {
		t.Error("the second death of a job in another virtual host is not undone")
	}
	if got, want := asDelivered(Revive(trail("orders"))), asDelivered(old); got != want {
		t.Errorf("a dead letter of an earlier release:\n got %s\nwant %s", got, want)
	}

	ofKafka := headersOf("trace", "1", queuewire.HeaderID, "17", "content-type", "text/plain", queuewire.HeaderPriority, "3")
	_, letter := routed(ofKafka, parked)
	if got, want := fmt.Sprintf("%q", Revive(letter)), fmt.Sprintf("%q", ofKafka); got != want {
		t.Errorf("a record of another protocol:\n got %s\nwant %s", got, want)
	}
}
