//go:build ci

package broker

import (
	"testing"

	"github.com/fanfold/fanfold/cluster/configs"
)

// Connections with TLS get the system's send buffer, unless the setting says otherwise.
func TestSendBuffers(t *testing.T) {
	for _, c := range []struct {
		static     map[string]string
		plain, tls int
	}{
		{nil, 102400, -1},
		{map[string]string{"socket.send.buffer.bytes": "102400"}, 102400, 102400},
		{map[string]string{"socket.send.buffer.bytes": "-1"}, -1, -1},
	} {
		set, err := configs.EffectiveBroker(configs.BrokerConfig{Static: c.static})
		must(t, err)
		if got := ConfigOf(set).withDefaults(); got.SendBufferBytes != c.plain || got.TLSSendBufferBytes != c.tls {
			t.Errorf("%v: %d bytes, and %d with TLS", c.static, got.SendBufferBytes, got.TLSSendBufferBytes)
		}
	}
}
