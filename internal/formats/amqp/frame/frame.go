package frame

import (
	"encoding/binary"
	"fmt"
	"slices"
)

// Greeting is what a client sends first.
const Greeting = "AMQP\x00\x00\x09\x01"

// The types of frames.
const (
	TypeMethod    byte = 1
	TypeHeader    byte = 2
	TypeBody      byte = 3
	TypeHeartbeat byte = 8
)

const (
	headBytes = 7
	end       = 0xCE
	// Overhead is what a frame adds to its payload.
	Overhead = headBytes + 1
)

// Frame is one frame.
type Frame struct {
	Type    byte
	Channel uint16
	Payload []byte
}

// Parse reads the frame at the front of b, and returns its size. If that is above len(b), the frame is
// not complete, and at least so many bytes are needed. most limits the payload: frame_max includes the
// overhead, but some clients forget that, and RabbitMQ tolerates it.
func Parse(b []byte, most int) (f Frame, size int, err error) {
	if len(b) < headBytes {
		return f, Overhead, nil
	}
	n := binary.BigEndian.Uint32(b[3:])
	switch t := b[0]; {
	case t != TypeMethod && t != TypeHeader && t != TypeBody && t != TypeHeartbeat:
		return f, 0, fmt.Errorf("type %d: unknown_frame", t)
	case int64(n) > int64(most):
		return f, 0, fmt.Errorf("type %d: {frame_too_large,%d,%d}", t, n, most-Overhead)
	}
	if size = int(n) + Overhead; size > len(b) {
		return f, size, nil
	}
	if b[size-1] != end {
		return f, 0, fmt.Errorf("type %d: {invalid_frame_end_marker,%d}", b[0], b[size-1])
	}
	return Frame{b[0], binary.BigEndian.Uint16(b[1:]), b[headBytes : size-1 : size-1]}, size, nil
}

// AppendHeartbeat appends a heartbeat.
func AppendHeartbeat(b []byte) []byte { return begin(b, TypeHeartbeat, 0).End() }

// AppendContent appends the header and the body frames of a message.
func AppendContent(b []byte, channel uint16, p *Properties, body []byte, frameMax int) []byte {
	b = AppendHeader(b, channel, p, len(body))
	for part := range slices.Chunk(body, frameMax-Overhead) {
		b = AppendBody(b, channel, part)
	}
	return b
}

// AppendHeader appends the first frame of a message's content.
func AppendHeader(b []byte, channel uint16, p *Properties, bodyBytes int) []byte {
	w := begin(b, TypeHeader, channel).Uint16(BasicPublish.Class()).Uint16(0).Uint64(uint64(bodyBytes))
	w.b = p.Append(w.b)
	return w.End()
}

// AppendBody appends one frame with a part of a message's body.
func AppendBody(b []byte, channel uint16, part []byte) []byte {
	w := begin(b, TypeBody, channel)
	w.b = append(w.b, part...)
	return w.End()
}

// Writer appends one frame. Each method returns the Writer to go on with.
type Writer struct {
	b     []byte
	start int
}

func begin(b []byte, kind byte, channel uint16) Writer {
	return Writer{append(b, kind, byte(channel>>8), byte(channel), 0, 0, 0, 0), len(b)}
}

// Begin begins the frame of a method at the end of b.
func Begin(b []byte, channel uint16, m Method) Writer {
	return begin(b, TypeMethod, channel).Uint32(uint32(m))
}

// End ends the frame, and returns all bytes.
func (w Writer) End() []byte {
	binary.BigEndian.PutUint32(w.b[w.start+3:], uint32(len(w.b)-w.start-headBytes))
	return append(w.b, end)
}

// Uint8 appends an octet.
func (w Writer) Uint8(n uint8) Writer { return Writer{append(w.b, n), w.start} }

// Uint16 appends a short.
func (w Writer) Uint16(n uint16) Writer {
	return Writer{binary.BigEndian.AppendUint16(w.b, n), w.start}
}

// Uint32 appends a long.
func (w Writer) Uint32(n uint32) Writer {
	return Writer{binary.BigEndian.AppendUint32(w.b, n), w.start}
}

// Uint64 appends a long long.
func (w Writer) Uint64(n uint64) Writer {
	return Writer{binary.BigEndian.AppendUint64(w.b, n), w.start}
}

// Bits appends up to eight bits that follow each other.
func (w Writer) Bits(bits ...bool) Writer {
	var all uint8
	for i, set := range bits {
		if set {
			all |= 1 << i
		}
	}
	return w.Uint8(all)
}

// Short appends a short string. A longer text is cut.
func (w Writer) Short(s string) Writer { return Writer{appendShort(w.b, s), w.start} }

// Long appends a long string.
func (w Writer) Long(s string) Writer { return Writer{appendLong(w.b, s), w.start} }

// Table appends a table.
func (w Writer) Table(t Table) Writer { return Writer{appendSized(w.b, t.Append), w.start} }

// MaxShort is the most bytes of a short string, and so of any name.
const MaxShort = 255

func appendShort[T string | []byte](b []byte, s T) []byte {
	s = s[:min(len(s), MaxShort)]
	return append(append(b, byte(len(s))), s...)
}

func appendLong[T string | []byte](b []byte, s T) []byte {
	return append(binary.BigEndian.AppendUint32(b, uint32(len(s))), s...)
}

// appendSized appends what add appends, behind its size.
func appendSized(b []byte, add func([]byte) []byte) []byte {
	at := len(b)
	b = add(append(b, 0, 0, 0, 0))
	binary.BigEndian.PutUint32(b[at:], uint32(len(b)-at-4))
	return b
}
