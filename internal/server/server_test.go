//go:build ci

package server

import (
	"errors"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/auth/peertls"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// allParts returns the Config of a node that has every port and every task.
func allParts(t *testing.T) Config {
	t.Helper()
	authority, _, err := peertls.OpenAuthority(t.TempDir())
	must(t, err)
	certificate, err := authority.Node(1, 365*24*time.Hour, false)
	must(t, err)
	settings, err := configs.EffectiveBroker(configs.BrokerConfig{Static: map[string]string{"listeners": "PLAINTEXT://127.0.0.1:0"}})
	must(t, err)
	settings.DataDir, settings.NodeID, settings.HTTPListen = t.TempDir(), 1, "127.0.0.1:0"
	settings.PeerListener, settings.AdvertisedPeer, settings.PeerTLSDirectory = "127.0.0.1:0", "127.0.0.1:0", certificate
	settings.Access.AuditFile = filepath.Join(t.TempDir(), "audit.log")
	cfg := ConfigOf(settings, nil, "test", slog.New(slog.DiscardHandler))
	cfg.MemoryLimitBytes = 1 << 30
	limit := debug.SetMemoryLimit(-1)
	t.Cleanup(func() { debug.SetMemoryLimit(limit) })
	return cfg
}

// The context of Open does not end here before the check, so only Close can have ended the tasks.
func TestCloseEndsAllGoroutines(t *testing.T) {
	s, err := Open(t.Context(), allParts(t))
	must(t, err)
	must(t, s.WaitReady(t.Context()))
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Get("http://" + s.Web.Addr().String() + "/healthz")
	must(t, err)
	must(t, resp.Body.Close())
	if resp.StatusCode != http.StatusOK {
		t.Errorf("/healthz: %s", resp.Status)
	}
	must(t, s.Close(t.Context()))
	goleak.VerifyNone(t)
}

func TestFailedOpenLeavesNothingOpen(t *testing.T) {
	cfg := allParts(t)
	kafka, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	cfg.Broker.Listeners[0].Listener = kafka
	cfg.Node.NodeID = 2 // the certificate is node 1's
	_, err = Open(t.Context(), cfg)
	if _, ok := errors.AsType[*SettingError](err); !ok || !strings.Contains(err.Error(), "peer.tls.directory") {
		t.Fatalf("the error is %v; want one that names the setting", err)
	}
	if err := kafka.Close(); !errors.Is(err, net.ErrClosed) {
		t.Error("Kafka's listener was left open")
	}
	goleak.VerifyNone(t)
}
