//go:build ci

package amqp_test

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
)

// These are frames that no library sends.
func TestWrongFrames(t *testing.T) {
	t.Parallel()
	address := openNode(t, nil).AMQP.Addr().String()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	dial := func() net.Conn {
		nc, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
		must(t, err)
		return nc
	}
	deep := frame.Table{}
	for range frame.MaxDepth + 1 {
		deep = frame.Table{"t": deep}
	}
	publish := string(amqpwire.Method(frame.BasicPublish).Uint16(0).Short("").Short("q").Bits().End())
	for _, tc := range []struct {
		name, bytes string
		code        uint16
	}{
		{"prefetch by size", string(amqpwire.Method(frame.BasicQos).Uint32(1).Uint16(0).Bits().End()), 540},
		{"a frame that is too large", "\x01\x00\x01\x7f\xff\xff\xff\x00", 501},
		{"a wrong end", "\x08\x00\x00\x00\x00\x00\x00\x00", 501},
		{"a table that is too deep", string(amqpwire.Declare("q", 0, deep).End()), 501},
		{"a channel that is not open", string(frame.Begin(nil, 2, frame.TxSelect).End()), 504},
		{"a second open", string(amqpwire.Method(frame.ChannelOpen).Short("").End()), 504},
		{"a heartbeat on a channel", "\x08\x00\x01\x00\x00\x00\x00\xce", 505},
		{"a method within a message", publish + publish, 505},
	} {
		c := amqpwire.New(dial())
		must(t, c.Open(ctx, 0))
		must(t, errOf(io.WriteString(c, tc.bytes)))
		_, err := c.Await(ctx)
		if closed, ok := errors.AsType[*amqpwire.Closed](err); !ok || closed.Code != tc.code {
			t.Errorf("%s: %v; want %d", tc.name, err, tc.code)
		}
		must(t, c.Close())
	}

	nc := dial()
	must(t, errOf(io.WriteString(nc, "GET / HT")))
	if answer, err := io.ReadAll(nc); string(answer) != frame.Greeting {
		t.Errorf("the answer to another protocol is %q, %v", answer, err)
	}
	must(t, nc.Close())

	c := amqpwire.New(dial())
	must(t, errOf(io.WriteString(c, frame.Greeting+"\x01\x00\x00\x00\x00\x20\x01\x00")))
	if _, err := c.Await(ctx); ctx.Err() != nil {
		t.Errorf("before the login, a frame above 8 KiB is waited for: %v", err)
	}
	must(t, c.Close())
}
