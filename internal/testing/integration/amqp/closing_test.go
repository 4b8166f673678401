//go:build ci

package amqp_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509/pkix"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/certtest"
)

// The end of the broker's output shows that it has done all that it does by itself. What the client sends after
// that must not meet a reset, which the second write would show.
func TestInputIsDroppedUntilTheClientHasClosed(t *testing.T) {
	t.Parallel()
	closes := amqpwire.Method(frame.ConnectionClose).Uint16(200).Short("").Uint32(0).End()
	wrong := frame.Begin(nil, 2, frame.TxSelect).End()
	acks := bytes.Repeat(amqpwire.Ack(1).End(), 1000)
	secured := map[string]string{"amqp.ssl.keystore.location": certtest.NewAuthority(t).Issue(t, pkix.Name{CommonName: "localhost"})}
	for _, settings := range []map[string]string{nil, secured} {
		address := openNode(t, settings).AMQP.Addr().String()
		for name, c := range map[string]struct {
			sent []byte
			last frame.Method
		}{
			"the client closes": {closes, frame.ConnectionCloseOk},
			"the broker closes": {append(bytes.Clone(wrong), amqpwire.Method(frame.ConnectionCloseOk).End()...), frame.ConnectionClose},
			"both close":        {append(bytes.Clone(wrong), closes...), frame.ConnectionCloseOk},
		} {
			socket, err := net.Dial("tcp", address)
			must(t, err)
			must(t, socket.SetDeadline(time.Now().Add(time.Minute)))
			nc := socket
			if settings != nil {
				nc = tls.Client(socket, &tls.Config{InsecureSkipVerify: true})
			}
			var received bytes.Buffer
			client := amqpwire.New(recorded{nc, &received})
			must(t, client.Open(t.Context(), 0))
			began := time.Now()
			must(t, errOf(nc.Write(append(bytes.Clone(c.sent), acks...))))
			client.AwaitEnd()
			if !bytes.Contains(received.Bytes(), frame.Begin(nil, 0, c.last).End()[7:11]) {
				t.Errorf("%s: %v has not come", name, c.last)
			}
			for range 20 {
				if _, err := nc.Write(acks); err != nil && time.Since(began) < 4*time.Second { // later the broker may give up
					t.Fatalf("%s, with TLS %v: %v", name, settings != nil, err)
				}
			}
			must(t, socket.Close())
		}
	}
}

// recorded keeps what is read from a connection.
type recorded struct {
	net.Conn
	all *bytes.Buffer
}

func (r recorded) Read(b []byte) (int, error) { return io.TeeReader(r.Conn, r.all).Read(b) }

func TestAClientThatNeverClosesIsCutOff(t *testing.T) {
	t.Parallel()
	s := openNode(t, nil)
	nc, err := net.Dial("tcp", s.AMQP.Addr().String())
	must(t, err)
	defer func() { must(t, nc.Close()) }()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for end := time.Now().Add(time.Minute); err == nil; <-tick.C {
		if _, err = io.WriteString(nc, "GET / HTTP/1.1\r\n"); time.Now().After(end) {
			t.Fatal("the broker still reads")
		}
	}
}

func TestChannelMaxLimitsOpenChannelsAndNotTheirNumbers(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.wired(1)
		open := func(number uint16) error {
			return c.Do(s.t.Context(), frame.Begin(nil, number, frame.ChannelOpen).Short(""))
		}
		for i := range uint16(2046) { // the client has opened the first one
			must(s.t, open(65535-i))
		}
		must(s.t, c.Do(s.t.Context(), frame.Begin(nil, 65535, frame.ChannelClose).Uint16(200).Short("").Uint32(0)))
		must(s.t, open(3000))
		closed, ok := errors.AsType[*amqpwire.Closed](open(2))
		if !ok || closed.Code != 530 || !strings.Contains(closed.Text, "has reached the negotiated channel_max (2047)") {
			s.t.Errorf("one channel too many: %v", closed)
		}
	})
}
