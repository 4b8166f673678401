package peer

import (
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strings"
)

const (
	handshakeMagic  = "FNFP"
	handshakePrefix = 16
	// maxHandshakeBytes is the largest size of a handshake message, with its prefix.
	maxHandshakeBytes = 4 << 10
	// maxRefusalBytes is the longest text of a refusal.
	maxRefusalBytes = 2 << 10
)

// greetingType is the type of a handshake message.
type greetingType uint8

const (
	greetHello   greetingType = 1
	greetRefusal greetingType = 2 // instead of a hello as the answer
	greetConfirm greetingType = 3 // the dialer has read the hello that answered its own
	greetOpen    greetingType = 4 // asks for a tunnel to a node; the answer is a confirm or a refusal
)

// The tags of the fields. The numbers are part of the wire format.
const (
	tagCluster      = 1
	tagNode         = 2
	tagDirectory    = 3
	tagIncarnation  = 4
	tagAddress      = 5
	tagVersion      = 6
	tagLane         = 7
	tagCapabilities = 8
	tagNonce        = 9
	tagMaxFrame     = 10
	tagText         = 11
	tagHistory      = 12
)

// mustKnow marks a capability that the other side must have. If it does not, the connection
// cannot be used.
const mustKnow = "!"

// capabilities lists what every Mesh can do on a connection beyond the format. Config.Relay
// adds canRelay.
var capabilities = []string{"crc32c"}

// greeting is a handshake message.
type greeting struct {
	typ          greetingType
	hello        Hello
	lane         Lane
	capabilities []string
	nonce        [16]byte
	maxFrame     int // the largest payload that the sender takes
	text         string
}

func appendField(b []byte, tag uint16, value []byte) []byte {
	b = binary.BigEndian.AppendUint16(b, tag)
	b = binary.BigEndian.AppendUint16(b, uint16(len(value)))
	return append(b, value...)
}

// encode returns the message, or an error if it is too long for one.
func (g *greeting) encode() ([]byte, error) {
	b := make([]byte, handshakePrefix, 256)
	switch g.typ {
	case greetHello:
		b = appendField(b, tagCluster, []byte(g.hello.ClusterID))
		b = appendField(b, tagNode, binary.BigEndian.AppendUint32(nil, uint32(g.hello.NodeID)))
		b = appendField(b, tagDirectory, g.hello.Directory[:])
		b = appendField(b, tagIncarnation, binary.BigEndian.AppendUint64(nil, g.hello.Incarnation))
		b = appendField(b, tagAddress, []byte(g.hello.Address))
		b = appendField(b, tagVersion, []byte(g.hello.Version))
		b = appendField(b, tagLane, []byte{byte(g.lane)})
		b = appendField(b, tagCapabilities, []byte(strings.Join(g.capabilities, ",")))
		b = appendField(b, tagNonce, g.nonce[:])
		b = appendField(b, tagMaxFrame, binary.BigEndian.AppendUint32(nil, uint32(g.maxFrame)))
		if g.hello.History != "" {
			b = appendField(b, tagHistory, []byte(g.hello.History))
		}
	case greetOpen:
		b = appendField(b, tagNode, binary.BigEndian.AppendUint32(nil, uint32(g.hello.NodeID)))
	case greetRefusal:
		b = appendField(b, tagText, []byte(g.text[:min(len(g.text), maxRefusalBytes)]))
	case greetConfirm:
		b = appendField(b, tagNonce, g.nonce[:])
	}
	if len(b) > maxHandshakeBytes {
		return nil, fmt.Errorf("handshake of %d bytes is above the limit of %d: shorten this node's address", len(b), maxHandshakeBytes)
	}
	copy(b, handshakeMagic)
	b[4] = byte(g.typ)
	binary.BigEndian.PutUint16(b[6:], g.hello.MinFormat)
	binary.BigEndian.PutUint16(b[8:], g.hello.MaxFormat)
	binary.BigEndian.PutUint16(b[10:], uint16(len(b)-handshakePrefix))
	sum := crc32.Update(crc32.Checksum(b[:12], castagnoli), castagnoli, b[handshakePrefix:])
	binary.BigEndian.PutUint32(b[12:], sum)
	return b, nil
}

// readGreeting reads exactly one handshake message.
func readGreeting(r io.Reader) (*greeting, error) {
	prefix := make([]byte, handshakePrefix, 512)
	if _, err := io.ReadFull(r, prefix); err != nil {
		return nil, err
	}
	if string(prefix[:4]) != handshakeMagic {
		return nil, garbage("the first bytes are %q, not those of a node", prefix[:4])
	}
	length := int(binary.BigEndian.Uint16(prefix[10:]))
	if length > maxHandshakeBytes-handshakePrefix {
		return nil, garbage("handshake of %d bytes is above the limit of %d", length+handshakePrefix, maxHandshakeBytes)
	}
	b := slices.Grow(prefix, length)[:handshakePrefix+length]
	if _, err := io.ReadFull(r, b[handshakePrefix:]); err != nil {
		return nil, err
	}
	return parseGreeting(b)
}

// parseGreeting decodes a whole message.
func parseGreeting(b []byte) (*greeting, error) {
	fields := b[handshakePrefix:]
	want := binary.BigEndian.Uint32(b[12:])
	if got := crc32.Update(crc32.Checksum(b[:12], castagnoli), castagnoli, fields); got != want {
		return nil, garbage("handshake has the checksum %08x, not %08x", got, want)
	}
	g := &greeting{typ: greetingType(b[4])}
	g.hello.MinFormat, g.hello.MaxFormat = binary.BigEndian.Uint16(b[6:]), binary.BigEndian.Uint16(b[8:])
	var seen uint32 // of known tags
	for len(fields) > 0 {
		if len(fields) < 4 {
			return nil, garbage("handshake ends within a field")
		}
		tag, length := binary.BigEndian.Uint16(fields), int(binary.BigEndian.Uint16(fields[2:]))
		if length > len(fields)-4 {
			return nil, garbage("handshake ends within field %d", tag)
		}
		value := fields[4 : 4+length]
		fields = fields[4+length:]
		if tag == 0 || tag > tagHistory {
			continue // a later version has added it
		}
		if seen&(1<<tag) != 0 {
			return nil, garbage("handshake has field %d twice", tag)
		}
		seen |= 1 << tag
		if err := g.set(tag, value); err != nil {
			return nil, err
		}
	}
	return g, g.complete(seen)
}

// lengths has the fields with a fixed length.
var lengths = map[uint16]int{
	tagNode: 4, tagDirectory: 16, tagIncarnation: 8, tagLane: 1, tagNonce: 16, tagMaxFrame: 4,
}

func (g *greeting) set(tag uint16, value []byte) error {
	if want, fixed := lengths[tag]; fixed && len(value) != want {
		return garbage("handshake field %d has %d bytes, not %d", tag, len(value), want)
	}
	switch tag {
	case tagCluster:
		g.hello.ClusterID = string(value)
	case tagNode:
		g.hello.NodeID = int32(binary.BigEndian.Uint32(value))
	case tagDirectory:
		g.hello.Directory = [16]byte(value)
	case tagIncarnation:
		g.hello.Incarnation = binary.BigEndian.Uint64(value)
	case tagAddress:
		g.hello.Address = string(value)
	case tagVersion:
		g.hello.Version = string(value)
	case tagLane:
		g.lane = Lane(value[0])
	case tagCapabilities:
		if len(value) > 0 {
			g.capabilities = strings.Split(string(value), ",")
		}
	case tagNonce:
		g.nonce = [16]byte(value)
	case tagMaxFrame:
		g.maxFrame = int(min(binary.BigEndian.Uint32(value), mostMaxFrameBytes))
	case tagText:
		g.text = string(value)
	case tagHistory:
		g.hello.History = string(value)
	}
	return nil
}

// complete reports whether the message has everything that its type needs.
func (g *greeting) complete(seen uint32) error {
	var need []uint16
	switch g.typ {
	case greetHello:
		need = []uint16{tagNode, tagIncarnation, tagLane, tagNonce, tagMaxFrame}
	case greetConfirm:
		need = []uint16{tagNonce}
	case greetOpen:
		need = []uint16{tagNode}
	case greetRefusal:
		need = []uint16{tagText}
	default:
		return garbage("handshake is of the unknown type %d", g.typ)
	}
	for _, tag := range need {
		if seen&(1<<tag) == 0 {
			return garbage("handshake lacks field %d", tag)
		}
	}
	return nil
}

// newNonce returns bytes that nobody can have sent before.
func newNonce() (n [16]byte) {
	_, _ = rand.Read(n[:]) // never fails
	return n
}

// compatible returns an error if the two nodes have no common format or capability.
func compatible(own, other Hello, otherCapabilities []string) error {
	if other.MinFormat > own.MaxFormat || other.MaxFormat < own.MinFormat {
		return fmt.Errorf("node %d (version %q) speaks the formats %d to %d, node %d (version %q) %d to %d: upgrade the older one",
			other.NodeID, other.Version, other.MinFormat, other.MaxFormat, own.NodeID, own.Version, own.MinFormat, own.MaxFormat)
	}
	for _, c := range otherCapabilities {
		if name, must := strings.CutPrefix(c, mustKnow); must && !slices.Contains(capabilities, name) {
			return fmt.Errorf("node %d needs %q on its connections, which version %q of node %d has not", other.NodeID, name, own.Version, own.NodeID)
		}
	}
	return nil
}
