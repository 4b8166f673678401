package message

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Message is a message of AMQP.
type Message struct {
	Exchange, Key string
	Properties    frame.Properties
	Body          []byte
	// Died says that the broker has written the header x-death.
	Died bool
	// OldDeaths is how many entries at the end of that header are from before a client has published the message.
	OldDeaths uint8
}

// MaxTTL is the longest time to live: ten years, as RabbitMQ counts them.
const MaxTTL = 3650 * 24 * time.Hour

// Size returns about how much memory the message takes.
func (m *Message) Size() int {
	n := 400 + len(m.Exchange) + len(m.Key) + len(m.Body)
	for _, p := range m.Properties {
		n += len(p)
	}
	return n
}

// Header returns an entry of the headers.
func (m *Message) Header(name string) (value any, found bool) {
	f, found := frame.Find(m.Properties[frame.Headers], name)
	if !found {
		return nil, false
	}
	return f.Decode(), true
}

// SetHeaders replaces entries of the headers, and removes those that are named. The old bytes stay as they are.
func (m *Message) SetHeaders(set frame.Table, remove ...string) {
	table := []byte{}
	for f := range frame.Fields(m.Properties[frame.Headers]) {
		if _, replaced := set[string(f.Name)]; !replaced && !slices.Contains(remove, string(f.Name)) {
			table = f.Append(table)
		}
	}
	m.Properties[frame.Headers] = set.Append(table)
}

// Priority returns the priority, or 0.
func (m *Message) Priority() uint8 {
	if p := m.Properties[frame.Priority]; p != nil {
		return p[0]
	}
	return 0
}

// TTL returns the property expiration. It is negative if there is none.
func (m *Message) TTL() (time.Duration, error) {
	text := m.Properties[frame.Expiration]
	if text == nil {
		return -1, nil
	}
	ms, err := strconv.ParseInt(string(text), 10, 64)
	if err != nil || ms < 0 || ms > MaxTTL.Milliseconds() {
		return -1, fmt.Errorf("invalid expiration '%s': it must be a whole number of milliseconds, from 0 to ten years", text)
	}
	return time.Duration(ms) * time.Millisecond, nil
}

// maxMoreKeys is how many keys CC or BCC has. Each is routed like a message of its own.
const maxMoreKeys = 1024

// MoreKeys returns the routing keys in a header, which is CC or BCC.
func (m *Message) MoreKeys(header string) (keys []string, err error) {
	value, found := m.Header(header)
	all, isArray := value.([]any)
	if found && !isArray {
		return nil, fmt.Errorf("invalid message: {unacceptable_type_in_header,%q,%s}", header, frame.TypeName(value))
	}
	if len(all) > maxMoreKeys {
		return nil, fmt.Errorf("invalid message: the header %s has %d routing keys; the limit is %d", header, len(all), maxMoreKeys)
	}
	for _, one := range all {
		key, ok := one.(string)
		if len(key) > frame.MaxShort {
			return nil, fmt.Errorf("invalid message: the header %s has a routing key of %d bytes; the limit is %d", header, len(key), frame.MaxShort)
		}
		if ok {
			keys = append(keys, key)
		}
	}
	return keys, nil
}

// Delay returns the header x-delay in milliseconds, or 0.
func (m *Message) Delay() int64 {
	ms, _ := m.ReadDelay() // a publisher has been told
	return ms
}

// ReadDelay is Delay that says if the header cannot be read. Libraries send a number as any of their types.
func (m *Message) ReadDelay() (int64, error) {
	value, _ := m.Header("x-delay")
	if ms, ok := frame.Integer(value); ok || value == nil {
		return max(ms, 0), nil
	}
	ms := math.NaN()
	switch v := value.(type) {
	case string:
		ms = millisIn(v)
	case []byte:
		ms = millisIn(string(v))
	case float32:
		ms = float64(v)
	case float64:
		ms = v
	case frame.Decimal:
		ms = float64(int32(v.Value)) / math.Pow10(int(v.Scale)) // libraries give it a sign
	}
	if math.IsNaN(ms) {
		return 0, fmt.Errorf("invalid x-delay '%.40s' of type %s: it must be a number of milliseconds", fmt.Sprint(value), frame.TypeName(value))
	}
	return int64(min(max(ms, 0), 1<<62)), nil
}

// millisIn reads a number, or a duration such as 60s. An empty text is 0, and any other is NaN.
func millisIn(text string) float64 {
	text = cmp.Or(strings.TrimSpace(text), "0")
	if ms, err := strconv.ParseFloat(text, 64); err == nil {
		return ms
	}
	if d, err := units.ParseDuration(text); err == nil {
		return float64(d.Milliseconds())
	}
	return math.NaN()
}

// TakeDelay is Delay. It also negates the header, as RabbitMQ's plugin does, so that the message is not delayed again.
func (m *Message) TakeDelay() int64 {
	ms := m.Delay()
	if ms > 0 {
		m.SetHeaders(frame.Table{"x-delay": -ms})
	}
	return ms
}
