//go:build ci

package amqp_test

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509/pkix"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"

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

// amqp091-go reads on after close-ok. If the stream ends before the client has closed its socket, it reports an error
// for an orderly close.
func TestTheClientClosesFirstAfterCloseOk(t *testing.T) {
	t.Parallel()
	secured := map[string]string{"amqp.ssl.keystore.location": certtest.NewAuthority(t).Issue(t, pkix.Name{CommonName: "localhost"})}
	for name, settings := range map[string]map[string]string{"plain": nil, "TLS": secured} {
		t.Run(name, func(t *testing.T) {
			address := openNode(t, settings).AMQP.Addr().String()
			dial := func(network, address string) (net.Conn, error) {
				if settings == nil {
					return net.Dial(network, address)
				}
				return tls.Dial(network, address, &tls.Config{InsecureSkipVerify: true})
			}
			for range 20 {
				conn, err := rabbit.DialConfig("amqp://guest:guest@"+address, rabbit.Config{Dial: dial})
				must(t, err)
				closed := conn.NotifyClose(make(chan *rabbit.Error, 1))
				must(t, conn.Close())
				if err := <-closed; err != nil {
					t.Fatalf("amqp091-go reports an orderly close as %v", err)
				}
			}

			// The library can win that race, so a client that keeps its socket open checks the cause.
			nc, err := dial("tcp", address)
			must(t, err)
			client := amqpwire.New(nc)
			defer client.Close()
			must(t, client.Open(t.Context(), 0))
			began := time.Now()
			must(t, client.Do(t.Context(), amqpwire.Method(frame.ConnectionClose).Uint16(200).Short("").Uint32(0)))
			inTime := func() bool { return time.Since(began) < 4*time.Second } // later the broker may give up
			ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
			defer cancel()
			if _, err := client.Await(ctx); err == io.EOF && inTime() {
				t.Fatal("the broker has ended the stream after close-ok")
			}
			for range 20 {
				if _, err := nc.Write(bytes.Repeat(amqpwire.Ack(1).End(), 1000)); err != nil && inTime() {
					t.Fatalf("input after close-ok is not dropped: %v", err)
				}
			}
		})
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
