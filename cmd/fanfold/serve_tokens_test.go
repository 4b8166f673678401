//go:build processes

package main

import (
	"crypto/ed25519"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// The provider has an authority of its own, and is down at first.
func TestNodeIsReadyWhenItHasTheKeys(t *testing.T) {
	t.Parallel()
	public, _, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	var up atomic.Bool
	provider := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !up.Load() {
			w.WriteHeader(http.StatusBadGateway)
		}
		_, _ = fmt.Fprintf(w, `{"keys":[{"kty":"OKP","crv":"Ed25519","x":%q}]}`, base64.RawURLEncoding.EncodeToString(public))
	}))
	defer provider.Close()
	authority := settingsFile(t, "ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: provider.Certificate().Raw})))
	health, err := proctest.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	s := newServer(t, "--http-listen", health, "--config", settingsFile(t, "a.properties", `listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT
sasl.enabled.mechanisms=OAUTHBEARER
sasl.oauthbearer.expected.issuer=i
sasl.oauthbearer.audience.claim.name=none
sasl.oauthbearer.jwks.endpoint.url=`+provider.URL+`
sasl.oauthbearer.jwks.truststore.location=`+authority))
	s.launch()
	await(t, "the reason why it is not ready", func() bool {
		r := fanfold(t, "", "health", "--http-listen", health)
		return r.status != exitOK && strings.Contains(r.stdout+r.stderr, "keys of the identity provider")
	})
	if strings.Contains(s.Stdout(), "is ready") {
		t.Error("it says that it is ready")
	}
	up.Store(true)
	await(t, "the node", func() bool {
		return fanfold(t, "", "health", "--http-listen", health).status == exitOK && strings.Contains(s.Stdout(), "is ready")
	})
}
