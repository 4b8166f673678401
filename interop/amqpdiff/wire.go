package amqpdiff

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
)

// fields is the arguments of a method, the properties of a message, or a table. What is missing is zero.
type fields map[string]any

// layout has the numbers of a method, and its fields as "name:type". The types are 1, 2, 4 and 8 for
// numbers of so many bytes, b for a bit, s and S for short and long strings, and F for a table.
type layout struct {
	class, id uint16
	fields    string
}

const (
	closing = "code:2 text:s class:2 method:2"
	binding = "_:2 destination:s source:s key:s nowait:b arguments:F"
)

var methods = map[string]layout{
	"connection.start":    {10, 10, ""},
	"connection.start-ok": {10, 11, "properties:F mechanism:s response:S locale:s"},
	"connection.tune":     {10, 30, ""},
	"connection.tune-ok":  {10, 31, "channel_max:2 frame_max:4 heartbeat:2"},
	"connection.open":     {10, 40, "vhost:s _:s _:b"},
	"connection.open-ok":  {10, 41, ""},
	"connection.close":    {10, 50, closing},
	"connection.close-ok": {10, 51, ""},
	"channel.open":        {20, 10, "_:s"},
	"channel.open-ok":     {20, 11, ""},
	"channel.flow":        {20, 20, "active:b"},
	"channel.flow-ok":     {20, 21, "active:b"},
	"channel.close":       {20, 40, closing},
	"channel.close-ok":    {20, 41, ""},
	"access.request":      {30, 10, "_:s _:b"},
	"access.request-ok":   {30, 11, "ticket:2"},
	"exchange.declare":    {40, 10, "_:2 exchange:s type:s passive:b durable:b auto_delete:b internal:b nowait:b arguments:F"},
	"exchange.declare-ok": {40, 11, ""},
	"exchange.delete":     {40, 20, "_:2 exchange:s if_unused:b nowait:b"},
	"exchange.delete-ok":  {40, 21, ""},
	"exchange.bind":       {40, 30, binding},
	"exchange.bind-ok":    {40, 31, ""},
	"exchange.unbind":     {40, 40, binding},
	"exchange.unbind-ok":  {40, 51, ""},
	"queue.declare":       {50, 10, "_:2 queue:s passive:b durable:b exclusive:b auto_delete:b nowait:b arguments:F"},
	"queue.declare-ok":    {50, 11, "queue:s messages:4 consumers:4"},
	"queue.bind":          {50, 20, binding},
	"queue.bind-ok":       {50, 21, ""},
	"queue.purge":         {50, 30, "_:2 queue:s nowait:b"},
	"queue.purge-ok":      {50, 31, "messages:4"},
	"queue.delete":        {50, 40, "_:2 queue:s if_unused:b if_empty:b nowait:b"},
	"queue.delete-ok":     {50, 41, "messages:4"},
	"queue.unbind":        {50, 50, "_:2 destination:s source:s key:s arguments:F"},
	"queue.unbind-ok":     {50, 51, ""},
	"basic.qos":           {60, 10, "size:4 count:2 global:b"},
	"basic.qos-ok":        {60, 11, ""},
	"basic.consume":       {60, 20, "_:2 queue:s consumer:s no_local:b no_ack:b exclusive:b nowait:b arguments:F"},
	"basic.consume-ok":    {60, 21, "consumer:s"},
	"basic.cancel":        {60, 30, "consumer:s nowait:b"},
	"basic.cancel-ok":     {60, 31, "consumer:s"},
	"basic.publish":       {60, 40, "_:2 exchange:s key:s mandatory:b immediate:b"},
	"basic.return":        {60, 50, "code:2 text:s exchange:s key:s"},
	"basic.deliver":       {60, 60, "consumer:s tag:8 redelivered:b exchange:s key:s"},
	"basic.get":           {60, 70, "_:2 queue:s no_ack:b"},
	"basic.get-ok":        {60, 71, "tag:8 redelivered:b exchange:s key:s messages:4"},
	"basic.get-empty":     {60, 72, ""},
	"basic.ack":           {60, 80, "tag:8 multiple:b"},
	"basic.reject":        {60, 90, "tag:8 requeue:b"},
	"basic.recover":       {60, 110, "requeue:b"},
	"basic.recover-ok":    {60, 111, ""},
	"basic.nack":          {60, 120, "tag:8 multiple:b requeue:b"},
	"confirm.select":      {85, 10, "nowait:b"},
	"confirm.select-ok":   {85, 11, ""},
	"tx.select":           {90, 10, ""},
	"tx.select-ok":        {90, 11, ""},
	"tx.commit":           {90, 20, ""},
	"tx.commit-ok":        {90, 21, ""},
	"tx.rollback":         {90, 30, ""},
	"tx.rollback-ok":      {90, 31, ""},
}

var properties = strings.Fields("content_type:s content_encoding:s headers:F delivery_mode:1 priority:1 correlation_id:s reply_to:s " +
	"expiration:s message_id:s timestamp:8 message_type:s user_id:s app_id:s cluster_id:s")

const (
	methodFrame    = 1
	headerFrame    = 2
	bodyFrame      = 3
	heartbeatFrame = 8
	frameEnd       = 0xCE
	frameMax       = 131072
)

func hasContent(method string) bool {
	return method == "basic.publish" || method == "basic.deliver" || method == "basic.get-ok" || method == "basic.return"
}

// String has the fields that are not zero, by name. Those of a table are all there.
func (f fields) String() string {
	var words []string
	for _, name := range slices.Sorted(maps.Keys(f)) {
		switch v := f[name].(type) {
		case bool:
			if v {
				words = append(words, name)
			}
		default:
			if text := show(v); text != `""` && text != "0" && (text != "{}" || name == "headers") {
				words = append(words, name+"="+text)
			}
		}
	}
	return strings.Join(words, " ")
}

func show(value any) string {
	var parts []string
	switch v := value.(type) {
	case string:
		return fmt.Sprintf("%q", v)
	case fields:
		for _, name := range slices.Sorted(maps.Keys(v)) {
			parts = append(parts, name+":"+show(v[name]))
		}
		return "{" + strings.Join(parts, " ") + "}"
	case []any:
		for _, one := range v {
			parts = append(parts, show(one))
		}
		return "[" + strings.Join(parts, " ") + "]"
	case int32, int64:
		return fmt.Sprintf("%T(%d)", v, v)
	}
	return fmt.Sprint(value)
}

// encoder writes frames. It puts prefix for each @ in a string, so that each run has names of its own.
type encoder struct {
	out    []byte
	prefix string
}

// method writes a method, with its message if it has one. That is in the same fields.
func (e *encoder) method(channel int, name string, f fields) {
	l := methods[name]
	e.frame(methodFrame, channel, func() {
		e.number(int(l.class)<<16|int(l.id), 4)
		bit := 0
		for field := range strings.FieldsSeq(l.fields) {
			name, kind, _ := strings.Cut(field, ":")
			if kind != "b" {
				e.field(kind[0], f[name])
				bit = 0
				continue
			}
			if bit == 0 {
				e.out = append(e.out, 0)
			}
			if f[name] == true {
				e.out[len(e.out)-1] |= 1 << bit
			}
			bit++
		}
	})
	if !hasContent(name) {
		return
	}
	body, _ := f["body"].(string)
	e.frame(headerFrame, channel, func() {
		e.number(int(l.class)<<16, 4)
		e.number(len(body), 8)
		flags := len(e.out)
		e.number(0, 2)
		for i, property := range properties {
			if name, kind, _ := strings.Cut(property, ":"); f[name] != nil {
				e.out[flags+i/8] |= 0x80 >> (i % 8)
				e.field(kind[0], f[name])
			}
		}
	})
	if body != "" {
		e.frame(bodyFrame, channel, func() { e.out = append(e.out, body...) })
	}
}

func (e *encoder) frame(kind, channel int, payload func()) {
	e.number(kind<<16|channel, 3)
	e.sized(4, payload)
	e.out = append(e.out, frameEnd)
}

func (e *encoder) number(n, size int) {
	e.out = append(e.out, binary.BigEndian.AppendUint64(nil, uint64(n))[8-size:]...)
}

// sized writes the length of some content before it.
func (e *encoder) sized(size int, content func()) {
	before := e.out
	e.out = nil
	content()
	inner := e.out
	e.out = before
	e.number(len(inner), size)
	e.out = append(e.out, inner...)
}

func (e *encoder) field(kind byte, value any) {
	text, _ := value.(string)
	write := func() { e.out = append(e.out, strings.ReplaceAll(text, "@", e.prefix)...) }
	switch kind {
	case 's':
		e.sized(1, write)
	case 'S':
		e.sized(4, write)
	case 'F':
		table, _ := value.(fields)
		e.sized(4, func() {
			for _, name := range slices.Sorted(maps.Keys(table)) {
				e.field('s', name)
				e.typed(table[name])
			}
		})
	default:
		n, _ := value.(int)
		e.number(n, int(kind-'0'))
	}
}

// typed writes a value of a table.
func (e *encoder) typed(value any) {
	switch v := value.(type) {
	case nil:
		e.out = append(e.out, 'V')
	case bool:
		e.out = append(e.out, 't', map[bool]byte{true: 1}[v])
	case int32:
		e.out = binary.BigEndian.AppendUint32(append(e.out, 'I'), uint32(v))
	case int64:
		e.out = binary.BigEndian.AppendUint64(append(e.out, 'l'), uint64(v))
	case float64:
		e.out = binary.BigEndian.AppendUint64(append(e.out, 'd'), math.Float64bits(v))
	case string:
		e.out = append(e.out, 'S')
		e.field('S', v)
	case fields:
		e.out = append(e.out, 'F')
		e.field('F', v)
	case []any:
		e.out = append(e.out, 'A')
		e.sized(4, func() {
			for _, one := range v {
				e.typed(one)
			}
		})
	default:
		panic(fmt.Sprintf("a table cannot hold %T", value))
	}
}

// readMethod returns the next method, with its message. Neither broker mixes frames of other channels
// into a message.
func readMethod(r *bufio.Reader) (channel int, name string, f fields, err error) {
	channel, d, err := readFrame(r, methodFrame)
	if err != nil {
		return 0, "", nil, err
	}
	class, id := d.number(2), d.number(2)
	name, f = methodName(class, id), fields{}
	bits, bit := 0, 0
	for field := range strings.FieldsSeq(methods[name].fields) {
		name, kind, _ := strings.Cut(field, ":")
		if kind != "b" {
			f[name], bit = d.field(kind[0]), 0
			continue
		}
		if bit == 0 {
			bits = d.number(1)
		}
		f[name] = bits>>bit&1 == 1
		bit++
	}
	if d.err == nil && hasContent(name) {
		d.err = readContent(r, f)
	}
	return channel, name, f, d.err
}

func methodName(class, id int) string {
	for name, l := range methods {
		if int(l.class) == class && int(l.id) == id {
			return name
		}
	}
	return fmt.Sprintf("%d.%d", class, id)
}

func readContent(r *bufio.Reader, f fields) error {
	_, d, err := readFrame(r, headerFrame)
	if err != nil {
		return err
	}
	d.take(4)
	size, flags := d.number(8), d.number(2)
	for i, property := range properties {
		if name, kind, _ := strings.Cut(property, ":"); flags&(0x8000>>i) != 0 {
			f[name] = d.field(kind[0])
		}
	}
	var body []byte
	for d.err == nil && len(body) < size {
		var part decoder
		_, part, d.err = readFrame(r, bodyFrame)
		body = append(body, part.in...)
	}
	f["body"] = string(body)
	return d.err
}

func readFrame(r *bufio.Reader, want int) (channel int, payload decoder, err error) {
	for {
		head := decoder{in: make([]byte, 7)}
		if _, err := io.ReadFull(r, head.in); err != nil {
			return 0, payload, err
		}
		kind, channel, size := head.number(1), head.number(2), head.number(4)
		if size > frameMax || kind != want && kind != heartbeatFrame {
			return 0, payload, fmt.Errorf("a frame of type %d has %d bytes; expected was type %d", kind, size, want)
		}
		in := make([]byte, size+1)
		if _, err := io.ReadFull(r, in); err != nil || in[size] != frameEnd {
			return 0, payload, errors.Join(err, errors.New("a frame has no end"))
		}
		if kind == want {
			return channel, decoder{in: in[:size]}, nil
		}
	}
}

// decoder reads a payload. After an error it returns zeros.
type decoder struct {
	in  []byte
	err error
}

func (d *decoder) take(n int) (b []byte) {
	if n > len(d.in) {
		d.in, d.err = nil, errors.New("a frame ends within a field")
		return nil
	}
	b, d.in = d.in[:n], d.in[n:]
	return b
}

func (d *decoder) number(size int) (n int) {
	for _, b := range d.take(size) {
		n = n<<8 | int(b)
	}
	return n
}

// each calls read until the content behind a length is used up.
func (d *decoder) each(read func(*decoder)) {
	inner := decoder{in: d.take(d.number(4))}
	for len(inner.in) > 0 {
		read(&inner)
	}
	d.err = errors.Join(d.err, inner.err)
}

func (d *decoder) field(kind byte) any {
	switch kind {
	case 's':
		return string(d.take(d.number(1)))
	case 'S':
		return string(d.take(d.number(4)))
	case 'F':
		table := fields{}
		d.each(func(d *decoder) {
			name := string(d.take(d.number(1)))
			if _, twice := table[name]; twice {
				name += " again"
			}
			table[name] = d.typed()
		})
		return table
	}
	return d.number(int(kind - '0'))
}

func (d *decoder) typed() any {
	switch kind := byte(d.number(1)); kind {
	case 'V':
		return nil
	case 't':
		return d.number(1) != 0
	case 'I':
		return int32(d.number(4))
	case 'l':
		return int64(d.number(8))
	case 'd':
		return math.Float64frombits(uint64(d.number(8)))
	case 'T': // only brokers write one, from their clocks
		d.take(8)
		return "a time"
	case 'S', 'F':
		return d.field(kind)
	case 'A':
		var all []any
		d.each(func(d *decoder) { all = append(all, d.typed()) })
		return all
	default:
		d.in, d.err = nil, fmt.Errorf("a table has the type %q, which no step has sent", kind)
		return nil
	}
}
