package management

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"math"
	"net/http"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// propertyNames are in the order of frame.Properties.
var propertyNames = []string{
	"content_type", "content_encoding", "headers", "delivery_mode", "priority", "correlation_id", "reply_to", "expiration",
	"message_id", "timestamp", "type", "user_id", "app_id", "cluster_id",
}

// jsonMessage is a message in a request or an answer.
type jsonMessage struct {
	Key        string         `json:"routing_key"`
	Properties map[string]any `json:"properties"`
	Payload    string         `json:"payload"`
	Encoding   string         `json:"payload_encoding"`
}

func (r *request) publish() error {
	return r.inTurn(r.transfers, func() error {
		var m *message.Message
		var body jsonMessage
		err := r.withJSON(maxLargeBody, &body, func() (err error) {
			m, err = body.decode(exchangeName(r.names[1]))
			body = jsonMessage{} // its room ends here, because publishing waits for an earlier stage of the memory
			return err
		})
		if err != nil {
			return err
		}
		routed, err := r.amqp.Publish(r.http.Context(), r.caller, r.names[0], m)
		if err != nil {
			return err
		}
		return r.answer(http.StatusOK, map[string]bool{"routed": routed})
	})
}

func (j *jsonMessage) decode(exchange string) (_ *message.Message, err error) {
	if max(len(exchange), len(j.Key)) > frame.MaxShort {
		return nil, refuse(http.StatusBadRequest, "names and routing keys have at most %d bytes", frame.MaxShort)
	}
	m := &message.Message{Exchange: exchange, Key: j.Key}
	switch j.Encoding {
	case "string":
		m.Body = []byte(j.Payload)
	case "base64":
		if m.Body, err = base64.StdEncoding.DecodeString(j.Payload); err != nil {
			return nil, refuse(http.StatusBadRequest, "the payload is not base64: %v", err)
		}
	default:
		return nil, refuse(http.StatusBadRequest, "payload_encoding is string or base64")
	}
	for name, value := range amqp.TableOf(j.Properties) {
		i := slices.Index(propertyNames, name)
		if i < 0 {
			return nil, refuse(http.StatusBadRequest, "a message has no property %.50q; it has %q", name, propertyNames)
		}
		m.Properties[i] = encodeProperty(i, value)
		if m.Properties[i] == nil && value != nil {
			return nil, refuse(http.StatusBadRequest, "the property %s has the wrong type, or is too large", name)
		}
	}
	return m, nil
}

// encodeProperty returns nil if a property cannot have the value.
func encodeProperty(property int, value any) []byte {
	width := frame.PropertyWidth(property)
	switch v := value.(type) {
	case amqp.Table:
		if b := v.Append([]byte{}); property == frame.Headers && len(b) <= maxBody && frame.CheckTable(b) == nil {
			return b
		}
	case int64:
		if v >= 0 && (width > 1 || width == 1 && v <= math.MaxUint8) {
			return binary.BigEndian.AppendUint64(nil, uint64(v))[8-width:]
		}
	case string:
		if width == 0 && property != frame.Headers && len(v) <= frame.MaxShort {
			return []byte(v)
		}
	}
	return nil
}

func showProperties(all *frame.Properties) map[string]any {
	shown := map[string]any{}
	for i, value := range all {
		switch name := propertyNames[i]; {
		case value == nil:
		case i == frame.Headers:
			t, _ := frame.ParseTable(value) // it was checked when it was read
			shown[name] = shownTable(t)
		case frame.PropertyWidth(i) == 1:
			shown[name] = value[0]
		case frame.PropertyWidth(i) > 1:
			shown[name] = binary.BigEndian.Uint64(value)
		default:
			shown[name] = string(value)
		}
	}
	return shown
}

// ackModes has the values of ackmode.
var ackModes = map[string]queueapi.Verdict{
	"ack_requeue_true": queueapi.Release, "reject_requeue_true": queueapi.Release, "ack_requeue_false": queueapi.Ack, "reject_requeue_false": queueapi.Reject,
}

// maxGot is how many messages one call returns.
const maxGot = 1000

type gotMessage struct {
	jsonMessage
	Exchange    string `json:"exchange"`
	Bytes       int    `json:"payload_bytes"`
	Redelivered bool   `json:"redelivered"`
	Left        uint32 `json:"message_count"`
}

func (r *request) get() error {
	body := struct {
		Count, Truncate   json.Number
		AckMode, Encoding string
	}{Truncate: json.Number(strconv.Itoa(math.MaxInt32)), Encoding: "auto"}
	if err := r.withJSON(maxBody, &body, func() error { return nil }); err != nil {
		return err
	}
	count, _ := strconv.Atoi(string(body.Count)) // what is no whole number is 0
	truncate, wrong := strconv.Atoi(string(body.Truncate))
	verdict, known := ackModes[body.AckMode]
	switch {
	case count < 1 || truncate < 0 || wrong != nil:
		return refuse(http.StatusBadRequest, "count is a whole number from 1 on, and truncate one from 0 on")
	case !known:
		return refuse(http.StatusBadRequest, "ackmode is ack_requeue_true, ack_requeue_false, reject_requeue_true or reject_requeue_false")
	case body.Encoding != "auto" && body.Encoding != "base64":
		return refuse(http.StatusBadRequest, "encoding is auto or base64")
	case len(r.names[1]) > frame.MaxShort:
		return refuse(http.StatusBadRequest, "the name of a queue has at most %d bytes", frame.MaxShort)
	}
	get := amqp.Get{Queue: amqp.Name{VirtualHost: r.names[0], Name: r.names[1]}, Count: min(count, maxGot), MaxBytes: maxLargeBody, Verdict: verdict}
	return r.inTurn(r.transfers, func() error {
		return r.amqp.Get(r.http.Context(), r.caller, get, func(all []amqp.Got) error {
			shown, _ := each(func(m amqp.Got) gotMessage { return showGot(&m, truncate, body.Encoding) })(all)
			if err := r.answer(http.StatusOK, shown); err != nil {
				return err
			}
			return http.NewResponseController(r.w).Flush() // it fails if the client has left
		})
	})
}

func showGot(m *amqp.Got, truncate int, encoding string) gotMessage {
	payload := m.Body[:min(len(m.Body), truncate)]
	shown := jsonMessage{Key: m.Key, Properties: showProperties(&m.Properties)}
	if encoding == "auto" && utf8.Valid(payload) {
		shown.Payload, shown.Encoding = string(payload), "string"
	} else {
		shown.Payload, shown.Encoding = base64.StdEncoding.EncodeToString(payload), "base64"
	}
	return gotMessage{shown, m.Exchange, len(m.Body), m.Redelivered, m.Left}
}
