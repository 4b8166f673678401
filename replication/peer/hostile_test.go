package peer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// dialRaw connects from host 9 to a node.
func (n *testNet) dialRaw(to int32) net.Conn {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	nc, err := n.net.Host(9).Dial(ctx, n.address(to))
	if err != nil {
		n.t.Fatal(err)
	}
	if err := nc.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		n.t.Fatal(err)
	}
	return nc
}

// shakeHands is dialRaw and the handshake as node 9.
func (n *testNet) shakeHands(to int32, lane Lane) net.Conn {
	n.t.Helper()
	nc := n.dialRaw(to)
	g := greeting{typ: greetHello, hello: testHello(9, 99), lane: lane, maxFrame: 1 << 20}
	if err := g.send(nc); err != nil {
		n.t.Fatal(err)
	}
	answer, err := readGreeting(nc)
	if err != nil || answer.typ != greetHello {
		n.t.Fatalf("answer to hello: %+v, %v", answer, err)
	}
	confirm := greeting{typ: greetConfirm, nonce: answer.nonce}
	if err := confirm.send(nc); err != nil {
		n.t.Fatal(err)
	}
	return nc
}

// rawFrame is a whole frame; spoil changes its header before the checksum.
func rawFrame(typ frameType, kind Kind, id uint64, payload string, spoil func(*header)) []byte {
	h := header{
		length: len(payload), head: len(payload), id: id, kind: kind, typ: typ,
		sum: crc32.Checksum([]byte(payload), castagnoli),
	}
	if spoil != nil {
		spoil(&h)
	}
	return append(h.append(nil), payload...)
}

// ended tells whether the other side ends a connection within 100 ms, and what
// it said before.
func ended(t *testing.T, nc net.Conn) (said []byte, yes bool) {
	t.Helper()
	if err := nc.SetReadDeadline(time.Now().Add(100 * time.Millisecond)); err != nil {
		t.Fatal(err)
	}
	said, err := io.ReadAll(nc)
	var timeout net.Error
	return said, !errors.As(err, &timeout) || !timeout.Timeout()
}

func flipped(b []byte, at int) []byte {
	b = bytes.Clone(b)
	b[at] ^= 0x40
	return b
}

// counted is the sum of a metric over its labels.
func counted(t *testing.T, reg *prometheus.Registry, name string) float64 {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == name {
			sum := 0.0
			for _, m := range f.GetMetric() {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
			}
			return sum
		}
	}
	t.Fatalf("there is no metric %s", name)
	return 0
}

func TestGarbageEndsItsConnectionAlone(t *testing.T) {
	request := rawFrame(typeRequest, Append, 1, "payload", nil)
	frames := map[string][]byte{
		"random bytes":       []byte(strings.Repeat("not a frame ", 10)),
		"header bit":         flipped(request, 3),
		"payload bit":        flipped(request, headerBytes+2),
		"oversize":           rawFrame(typeRequest, Append, 1, "", func(h *header) { h.length = 1<<20 + 1 }),
		"most oversize":      rawFrame(typeRequest, Append, 1, "", func(h *header) { h.length = 1<<32 - 1 }),
		"head above length":  rawFrame(typeRequest, Append, 1, "abc", func(h *header) { h.head = 4 }),
		"type 0":             rawFrame(0, Append, 1, "abc", nil),
		"type 5":             rawFrame(5, Append, 1, "abc", nil),
		"flags":              rawFrame(typeRequest, Append, 1, "abc", func(h *header) { h.flags = 2 }),
		"status":             append(rawFrame(typeRequest, Append, 1, "abc", func(h *header) { h.flags = flagStatus }), 2),
		"request without id": rawFrame(typeRequest, Append, 0, "abc", nil),
		"notice with id":     rawFrame(typeNotice, CommitNews, 1, "abc", nil),
		"answer":             rawFrame(typeAnswer, Append, 1, "abc", nil),
		"refusal":            rawFrame(typeRefusal, Append, 1, "abc", nil),
	}
	simulate(t, func(t *testing.T, n *testNet) {
		reg := prometheus.NewRegistry()
		a := n.start(testHello(1, 11), func(c *Config) { c.Registerer, c.MaxFrameBytes = reg, 1<<20 })
		b := n.start(testHello(2, 22), nil)
		defer a.close()
		defer b.close()
		n.peers(a, b)
		pass(100 * time.Millisecond)
		for name, frame := range frames {
			nc := n.shakeHands(1, Bulk)
			if _, err := nc.Write(append(rawFrame(typeNotice, CommitNews, 0, "good", nil), frame...)); err != nil {
				t.Fatal(err)
			}
			if said, yes := ended(t, nc); !yes || len(said) > 0 {
				t.Errorf("%s: connection is not ended, or was answered %q", name, said)
			}
			_ = nc.Close()
			if got := a.takeGot(); len(got) != 1 || got[0] != "9/99 good" {
				t.Errorf("%s: handled %q, not the notice before it alone", name, got)
			}
		}
		nc := n.shakeHands(1, Bulk)
		_, _ = nc.Write(request[:len(request)-1])
		_ = nc.Close()
		pass(100 * time.Millisecond)
		if got := int(counted(t, reg, "fanfold_peer_garbage_total")); got != len(frames) {
			t.Errorf("%d connections of %d are counted as garbage", got, len(frames))
		}
		if lines := strings.Count(a.log.String(), "what it sent is not valid"); lines == 0 || lines > 4 {
			t.Errorf("%d lines in less than 3 s", lines)
		}
		if host, _, _ := net.SplitHostPort(nc.LocalAddr().String()); !strings.Contains(a.log.String(), "what it sent is not valid\" address="+host+":") {
			t.Error("the log does not say from where")
		}
		if got := a.takeEvents(); got != "up 2/22" {
			t.Errorf("callbacks: %s", got)
		}
		if err := a.echo(2, Bulk, "other peers"); err != nil {
			t.Error(err)
		}
	})
}

func TestHostileHandshakes(t *testing.T) {
	hello := func(change func(*greeting)) []byte {
		g := greeting{typ: greetHello, hello: testHello(9, 99), lane: Bulk, maxFrame: 1 << 20}
		change(&g)
		b, err := g.encode()
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	good := hello(func(*greeting) {})
	inputs := map[string]struct {
		bytes   []byte
		refused string // part of the reason; empty: none is given
	}{
		"a Kafka client":  {[]byte("\x00\x00\x00\x0c\x00\x12\x00\x00\x00\x00\x00\x01\x00\x02me"), ""},
		"http":            {[]byte("GET / HTTP/1.1\r\nHost: somewhere\r\n\r\n"), ""},
		"a bit":           {flipped(good, 20), ""},
		"long":            {append(append([]byte(handshakeMagic), 1, 0, 0, 1, 0, 1, 0xff, 0xff), make([]byte, 5000)...), ""},
		"a confirm first": {hello(func(g *greeting) { g.typ = greetConfirm }), ""},
		"unknown type":    {hello(func(g *greeting) { g.typ = 9 }), ""},
		"a later format":  {hello(func(g *greeting) { g.hello.MinFormat, g.hello.MaxFormat = 7, 9 }), "speaks the formats 7 to 9"},
		"an unknown lane": {hello(func(g *greeting) { g.lane = 77 }), "lane 77 is not known"},
		"a need":          {hello(func(g *greeting) { g.capabilities = []string{"crc32c", "!tls"} }), `needs "tls"`},
		"no id":           {hello(func(g *greeting) { g.hello.NodeID = -1 }), "without an id"},
		"itself":          {hello(func(g *greeting) { g.hello = testHello(1, 11) }), ErrSelf.Error()},
	}
	simulate(t, func(t *testing.T, n *testNet) {
		a := n.start(testHello(1, 11), nil)
		defer a.close()
		for name, input := range inputs {
			nc := n.dialRaw(1)
			if _, err := nc.Write(input.bytes); err != nil {
				t.Fatal(err)
			}
			said, yes := ended(t, nc)
			_ = nc.Close()
			if !yes {
				t.Errorf("%s: the connection goes on", name)
			}
			if input.refused == "" {
				if len(said) > 0 {
					t.Errorf("%s is answered with %q", name, said)
				}
				continue
			}
			g, err := readGreeting(bytes.NewReader(said))
			if err != nil || g.typ != greetRefusal || !strings.Contains(g.text, input.refused) {
				t.Errorf("%s is answered with %+v, %v", name, g, err)
			}
		}
		// Whoever confirms with another nonce has not read the answer.
		nc := n.dialRaw(1)
		if _, err := nc.Write(good); err != nil {
			t.Fatal(err)
		}
		if _, err := readGreeting(nc); err != nil {
			t.Fatal(err)
		}
		confirm := greeting{typ: greetConfirm, nonce: [16]byte{1}}
		if err := confirm.send(nc); err != nil {
			t.Fatal(err)
		}
		if _, err := nc.Write(rawFrame(typeNotice, CommitNews, 0, "bad", nil)); err != nil {
			t.Fatal(err)
		}
		if _, yes := ended(t, nc); !yes {
			t.Error("a wrong nonce confirms")
		}
		_ = nc.Close()
		if got := a.takeGot(); len(got) > 0 {
			t.Errorf("handled %q", got)
		}
	})
}

// TestStrangersKeepNobodyOut opens connections that say nothing, or too little.
func TestStrangersKeepNobodyOut(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		a, b := n.start(testHello(1, 11), nil), n.start(testHello(2, 22), nil)
		defer a.close()
		defer b.close()
		var strangers []net.Conn
		for i := range 3 * maxStrangers {
			nc := n.dialRaw(1)
			if i%2 == 0 {
				if _, err := nc.Write([]byte(handshakeMagic)); err != nil {
					t.Fatal(err)
				}
			}
			strangers = append(strangers, nc)
			pass(time.Millisecond)
		}
		if got := a.strangerCount(); got != maxStrangers {
			t.Errorf("%d connections are kept that said nothing, not %d", got, maxStrangers)
		}
		n.peers(a, b)
		pass(100 * time.Millisecond)
		if err := errors.Join(b.echo(1, Bulk, "let in"), a.echo(2, Bulk, "let in")); err != nil {
			t.Errorf("with strangers at the door: %v", err)
		}
		pass(helloTimeout)
		if got := a.strangerCount(); got != 0 {
			t.Errorf("%d connections are kept that have said nothing in time", got)
		}
		for _, nc := range strangers {
			if _, yes := ended(t, nc); !yes {
				t.Fatal("a stranger's connection is open")
			}
			_ = nc.Close()
		}
	})
}

func (x *testNode) strangerCount() int {
	x.Mesh.mu.RLock()
	defer x.Mesh.mu.RUnlock()
	return len(x.Mesh.mu.strangers)
}

func TestStrangersRequestIsBounded(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		a := n.start(testHello(1, 11), nil)
		defer a.close()
		a.handlers[Join] = a.handlers[Append]
		nc := n.shakeHands(1, single)
		if _, err := nc.Write(rawFrame(typeRequest, Join, 1, strings.Repeat("x", maxStrangerBytes+1), nil)); err != nil {
			t.Fatal(err)
		}
		if said, yes := ended(t, nc); !yes || len(said) > 0 {
			t.Errorf("a stranger's large request is answered with %d bytes, ended %v", len(said), yes)
		}
		_ = nc.Close()
		nc = n.shakeHands(1, single)
		for id := range uint64(2) {
			if _, err := nc.Write(rawFrame(typeRequest, Join, id+1, "x", nil)); err != nil {
				t.Fatal(err)
			}
		}
		said, _ := ended(t, nc)
		_ = nc.Close()
		if !bytes.Contains(said, []byte("re:x")) || !bytes.Contains(said, []byte("is for one request")) {
			t.Errorf("two requests over a connection for one are answered with %q", said)
		}
	})
}

func TestForeignClusterIsRefused(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		admit := func(cluster string) func(*Config) {
			return func(c *Config) {
				c.Admit = func(h Hello) error {
					if h.ClusterID != cluster {
						return fmt.Errorf("node %d is of cluster %s, not of %s", h.NodeID, h.ClusterID, cluster)
					}
					return nil
				}
			}
		}
		foreign := testHello(2, 22)
		foreign.ClusterID = "foreign"
		reg := prometheus.NewRegistry()
		a := n.start(testHello(1, 11), func(c *Config) {
			admit("cluster")(c)
			c.Registerer = reg
		})
		b := n.start(foreign, nil)
		defer a.close()
		defer b.close()
		b.SetPeers(map[int32]string{1: n.address(1)})
		pass(10 * time.Second)
		if b.Connected(1) || b.takeEvents() != "" {
			t.Error("a foreign node is connected")
		}
		if want := "node 2 is of cluster foreign, not of cluster"; !strings.Contains(b.log.String(), want) || !strings.Contains(a.log.String(), want) {
			t.Errorf("the reason is not logged on both sides:\n%s\n%s", b.log, a.log)
		}
		if lines := strings.Count(a.log.String()+b.log.String(), "\n"); lines > 2*11 {
			t.Errorf("%d lines in 10 s", lines)
		}
		if counted(t, reg, "fanfold_peer_refusals_total") < 5 {
			t.Error("refusals are not counted")
		}
		if err := b.echo(1, Bulk, "foreign"); !errors.Is(err, ErrNotConnected) {
			t.Errorf("a request of a foreign node: %v", err)
		}
		// Where it dials the foreign node, this node refuses by itself.
		a.SetPeers(map[int32]string{2: n.address(2)})
		pass(2 * time.Second)
		if a.Connected(2) || !strings.Contains(a.log.String(), "this node refuses the peer") {
			t.Errorf("a node that dials a foreign one is connected %v:\n%s", a.Connected(2), a.log)
		}
	})
}

// FuzzHandshake reads hostile handshakes: what is taken for one is encoded to
// the same again.
func FuzzHandshake(f *testing.F) {
	for _, g := range []greeting{
		{typ: greetHello, hello: testHello(1, 2), lane: Bulk, capabilities: capabilities, maxFrame: 5},
		{typ: greetOpen, hello: Hello{NodeID: 2}},
		{typ: greetRefusal, text: "no"},
		{typ: greetConfirm, nonce: [16]byte{1, 2, 3}},
	} {
		b, err := g.encode()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b, true)
	}
	f.Fuzz(func(t *testing.T, b []byte, mend bool) {
		if mend && len(b) >= handshakePrefix { // so that the fields are reached
			copy(b, handshakeMagic)
			end := min(len(b), handshakePrefix+int(b[10])<<8+int(b[11]))
			sum := crc32.Update(crc32.Checksum(b[:12], castagnoli), castagnoli, b[handshakePrefix:end])
			b[12], b[13], b[14], b[15] = byte(sum>>24), byte(sum>>16), byte(sum>>8), byte(sum)
		}
		r := bytes.NewReader(b)
		g, err := readGreeting(r)
		if len(b)-r.Len() > maxHandshakeBytes {
			t.Fatalf("%d bytes were read", len(b)-r.Len())
		}
		if err != nil {
			return
		}
		again, err := g.encode()
		if err != nil {
			return // the texts, with what every message has, are above the limit
		}
		back, err := parseGreeting(again)
		if err != nil {
			t.Fatalf("%+v is encoded to what can not be read: %v", g, err)
		}
		if g.typ == greetHello && (back.hello != g.hello || back.lane != g.lane || back.nonce != g.nonce || back.maxFrame != g.maxFrame) {
			t.Fatalf("%+v became %+v", g, back)
		}
	})
}

// FuzzFrames reads hostile streams of frames, as both sides of a connection.
func FuzzFrames(f *testing.F) {
	f.Add(rawFrame(typeRequest, Append, 1, "payload", nil), false, true)
	f.Add(rawFrame(typeAnswer, Append, 1, "payload", nil), true, true)
	f.Add(append(rawFrame(typeRequest, Append, 1, "abc", func(h *header) { h.flags = flagStatus }), 1), false, false)
	f.Add(append(rawFrame(typeNotice, CommitNews, 0, "", nil), rawFrame(typeRequest, control, 1, "", nil)...), false, false)
	f.Fuzz(func(t *testing.T, b []byte, dialed, mend bool) {
		const limit = 1 << 10
		if mend {
			mendFrames(b, limit)
		}
		m := New(Config{Self: func() Hello { return testHello(1, 1) }, MaxFrameBytes: limit})
		m.Handle(Append, func(msg *Message) {
			if len(msg.Payload) > limit {
				t.Fatalf("payload of %d bytes", len(msg.Payload))
			}
			msg.Reply(bytes.Clone(msg.Payload))
			msg.Release()
		})
		nc := &byteConn{in: bytes.NewReader(b)}
		c := m.newConn(nc, Bulk, dialed, &greeting{hello: testHello(2, 2), maxFrame: limit})
		finished := 0
		if dialed {
			if _, err := c.send(newFrame(Append, typeRequest, nil, nil), pending{done: func([]byte, error) { finished++ }}); err != nil {
				t.Fatal(err)
			}
		}
		c.run()
		if dialed && finished != 1 {
			t.Fatalf("the request ended %d times", finished)
		}
		if err := m.Close(); err != nil {
			t.Fatal(err)
		}
	})
}

// mendFrames sets the checksums of a stream of frames.
func mendFrames(b []byte, limit int) {
	for len(b) >= headerBytes {
		length := min(int(b[2])<<8+int(b[3]), limit, len(b)-headerBytes)
		head := min(int(b[6])<<8+int(b[7]), length)
		h := header{
			length: length, head: head, id: uint64(b[15]), kind: Kind(b[16]), typ: frameType(b[17]), flags: uint16(b[19]),
			sum: crc32.Checksum(b[headerBytes:headerBytes+head], castagnoli),
		}
		copy(b, h.append(nil))
		b = b[headerBytes+length:]
		if h.flags == flagStatus && len(b) > 0 {
			b = b[1:]
		}
	}
}

// byteConn is a connection from which given bytes are read.
type byteConn struct {
	net.Conn
	in *bytes.Reader
}

func (c *byteConn) Read(p []byte) (int, error)  { return c.in.Read(p) }
func (c *byteConn) Write(p []byte) (int, error) { return len(p), nil }
func (c *byteConn) Close() error                { return nil }

// TestHeaders encodes and decodes headers of all shapes.
func TestHeaders(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		length := rng.IntN(1 << 20)
		h := header{
			length: length, head: rng.IntN(length + 1), id: rng.Uint64() | 1, kind: Kind(rng.IntN(256)),
			typ: typeRequest + frameType(rng.IntN(3)), flags: uint16(rng.IntN(2)), sum: rng.Uint32(),
		}
		b := h.append(nil)
		back, err := parseHeader(b, 1<<20)
		if err != nil || back != h {
			t.Fatalf("%+v became %+v, %v", h, back, err)
		}
		at := rng.IntN(headerBytes)
		if _, err := parseHeader(flipped(b, at), 1<<20); err == nil {
			t.Fatalf("a bit of byte %d of %+v is not missed", at, h)
		}
	}
}
