package message

import (
	"bytes"
	"slices"
	"strconv"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/protocol/record"
)

// The headers of a record that are neither properties nor entries of the message's headers.
const (
	headerExchange = "amqp.exchange"
	headerKey      = "amqp.routing-key" // every record of this gateway has it
	headerTypes    = "amqp.types"       // a letter for each entry; left out if there are some, and all are strings
	headerDied     = queuewire.HeaderAMQPDied
	escapePrefix   = "amqp.header." // before the name of an entry that the broker would take for its own

	// keyEntry is the entry of a message's headers that stands for the key of the record.
	keyEntry = "fanfold.key"
)

var propertyNames = [len(frame.Properties{})]string{
	frame.ContentType: "content-type", frame.ContentEncoding: "amqp.content-encoding", frame.DeliveryMode: "amqp.delivery-mode",
	frame.Priority: "amqp.priority", frame.CorrelationID: "amqp.correlation-id", frame.ReplyTo: "amqp.reply-to",
	frame.Expiration: "amqp.expiration", frame.MessageID: queuewire.HeaderAMQPID, frame.Time: "amqp.timestamp", frame.Type: "amqp.type",
	frame.UserID: "amqp.user-id", frame.AppID: "amqp.app-id", frame.ClusterID: "amqp.cluster-id",
}

// names has the bytes of these names, so that records share them.
var names = func() map[string][]byte {
	all := map[string][]byte{}
	for _, name := range append(propertyNames[:], headerExchange, headerKey, headerTypes, headerDied) {
		all[name] = []byte(name)
	}
	return all
}()

// reserved reports whether the name of a record's header is the broker's.
func reserved(name []byte) bool {
	has := func(prefix string) bool { return len(name) >= len(prefix) && string(name[:len(prefix)]) == prefix }
	return has("amqp.") || has("fanfold.") || has("__dlq.") || string(name) == propertyNames[frame.ContentType]
}

// Record returns the key and the headers of the message's record. Its value is the body.
func (m *Message) Record() (key []byte, headers []record.RecordHeader) {
	headers = make([]record.RecordHeader, 0, 4)
	add := func(name string, value []byte) {
		headers = append(headers, record.RecordHeader{Key: names[name], Value: value})
	}
	var types []byte
	for f := range frame.Fields(m.Properties[frame.Headers]) {
		kind, value := textOf(f)
		if types = append(types, kind); !reserved(f.Name) {
			headers = append(headers, record.RecordHeader{Key: f.Name, Value: value})
			continue
		}
		headers = append(headers, record.RecordHeader{Key: append([]byte(escapePrefix), f.Name...), Value: value})
		if string(f.Name) == keyEntry {
			key = value
		} else if bytes.HasPrefix(f.Name, []byte("fanfold.")) && !m.Died { // the queue acts on this copy
			headers = append(headers, record.RecordHeader{Key: f.Name, Value: value})
		}
	}
	if m.Properties[frame.Headers] != nil && (len(types) == 0 || bytes.Count(types, []byte{'S'}) < len(types)) {
		add(headerTypes, append([]byte{}, types...))
	}
	for i, value := range m.Properties {
		switch {
		case value == nil, i == frame.Headers:
		case frame.PropertyWidth(i) > 0:
			add(propertyNames[i], strconv.AppendUint(nil, unsigned(value), 10))
		default:
			add(propertyNames[i], value)
		}
	}
	if m.Exchange != "" {
		add(headerExchange, []byte(m.Exchange))
	}
	if m.OldDeaths > 0 {
		add(headerDied, strconv.AppendUint(nil, uint64(m.OldDeaths), 10))
	} else if m.Died {
		add(headerDied, []byte("true"))
	}
	add(headerKey, append([]byte{}, m.Key...))
	return key, headers
}

// FromRecord makes m the message of a record. queue is its routing key if it has none.
func (m *Message) FromRecord(queue string, key, value []byte, headers []record.RecordHeader) {
	*m = Message{Key: queue, Body: value}
	own := indexOf(headers, headerKey) >= 0
	var types, table []byte
	if i := indexOf(headers, headerTypes); i >= 0 {
		types, table = headers[i].Value, []byte{}
	}
	for _, h := range headers {
		name, isEntry := m.entryName(h, own)
		if !isEntry {
			continue
		}
		kind := byte('S')
		if len(types) > 0 {
			kind, types = types[0], types[1:]
		}
		table = appendEntry(table, name, kind, h.Value)
	}
	if !own && key != nil {
		table = frame.Field{Name: []byte(keyEntry), Type: 'S', Value: key}.Append(table)
	}
	if !own && m.Properties[frame.DeliveryMode] == nil {
		m.Properties[frame.DeliveryMode] = []byte{2} // persistent
	}
	m.Properties[frame.Headers] = table
}

// entryName returns the name of a record's header among the message's headers. A header that stands for
// something else is set in m.
func (m *Message) entryName(h record.RecordHeader, own bool) (name []byte, isEntry bool) {
	name, escaped := bytes.CutPrefix(h.Key, []byte(escapePrefix))
	if !escaped && reserved(name) && (m.setFrom(h, own) || own) {
		return nil, false
	}
	return name, len(name) <= frame.MaxShort
}

// setFrom sets what a header with a reserved name stands for. It returns false if that is nothing.
func (m *Message) setFrom(h record.RecordHeader, own bool) bool {
	if string(h.Key) == headerTypes {
		return true
	}
	if h.Value == nil || len(h.Value) > frame.MaxShort {
		return false
	}
	property := frame.Priority
	switch string(h.Key) {
	case headerKey:
		m.Key = string(h.Value)
		return true
	case headerExchange:
		m.Exchange = string(h.Value)
		return true
	case headerDied:
		old, _ := strconv.ParseUint(string(h.Value), 10, 8) // "true" is 0
		m.Died, m.OldDeaths = true, uint8(min(old, mostDeaths))
		return true
	case queuewire.HeaderPriority:
		if own { // it is cut to the queue's highest priority
			return false
		}
	default:
		if property = slices.IndexFunc(propertyNames[:], func(name string) bool { return name == string(h.Key) }); property < 0 {
			return false
		}
	}
	value, ok := h.Value, true
	if width := frame.PropertyWidth(property); width > 0 {
		value, ok = parseNumber(value, width, false)
	}
	if ok {
		m.Properties[property] = value
	}
	return ok
}
