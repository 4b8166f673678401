//go:build ci

package broker

import (
	"bytes"
	"net/netip"
	"testing"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/queue"
)

func FuzzClientRequest(f *testing.F) {
	f.Add(encodeClientRequest(queue.Caller{Principal: principal.User("ada"), Address: netip.MustParseAddrPort("[::1]:5"), Listener: "HTTP"}, []byte("frame")))
	f.Add(encodeClientRequest(queue.Caller{}, nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		if c, frame, err := parseClientRequest(b); err == nil {
			if again, rest, err := parseClientRequest(encodeClientRequest(c, frame)); err != nil || again != c || !bytes.Equal(rest, frame) {
				t.Errorf("%+v became %+v, %v", c, again, err)
			}
		}
	})
}
