package frame

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/fanfold/fanfold/internal/binread"
)

// The properties of a message, in their order.
const (
	ContentType = iota
	ContentEncoding
	Headers      // the entries of a table
	DeliveryMode // 1 byte
	Priority     // 1 byte
	CorrelationID
	ReplyTo
	Expiration
	MessageID
	Time // 8 bytes
	Type
	UserID
	AppID
	ClusterID
	propertyCount
)

// Properties has the bytes of each property, without their size. nil means that it is not set.
type Properties [propertyCount][]byte

// PropertyWidth returns the bytes of a property that is a number, and 0 for the others.
func PropertyWidth(property int) int {
	switch property {
	case DeliveryMode, Priority:
		return 1
	case Time:
		return 8
	}
	return 0
}

// ParseHeader reads the payload of a header frame.
func ParseHeader(payload []byte) (class uint16, bodyBytes uint64, properties []byte, err error) {
	r := binread.Reader{Rest: payload}
	class, _, bodyBytes = r.Uint16(), r.Uint16(), r.Uint64()
	return class, bodyBytes, r.Rest, r.Err
}

// Parse reads the flags and the properties that they name.
func (p *Properties) Parse(b []byte) error {
	a := Args{binread.Reader{Rest: b}}
	flags := a.Uint16()
	if flags&3 != 0 {
		return errors.New("its flags name unknown properties")
	}
	for i := range p {
		switch {
		case flags&(0x8000>>i) == 0:
			p[i] = nil
			continue
		case i == Headers:
			p[i] = a.Long()
		case PropertyWidth(i) > 0:
			p[i] = a.Take(PropertyWidth(i))
		default:
			p[i] = a.ShortBytes()
		}
		if p[i] == nil {
			p[i] = []byte{}
		}
	}
	if err := CheckTable(p[Headers]); err != nil {
		return fmt.Errorf("its headers: %w", err)
	}
	return a.End()
}

// Append appends what Parse reads.
func (p *Properties) Append(b []byte) []byte {
	at, flags := len(b), uint16(0)
	b = append(b, 0, 0)
	for i, value := range p {
		switch {
		case value == nil:
			continue
		case i == Headers:
			b = appendLong(b, value)
		case PropertyWidth(i) > 0:
			b = append(b, value...)
		default:
			b = appendShort(b, value)
		}
		flags |= 0x8000 >> i
	}
	binary.BigEndian.PutUint16(b[at:], flags)
	return b
}
