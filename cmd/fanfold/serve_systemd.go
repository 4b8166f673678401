package main

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/fanfold/fanfold/internal/node"
)

// peersPatience is how long `systemctl start` waits for a node that is waiting for other nodes. Operators start the
// nodes one after the other, so the first must not keep them from starting the second.
const peersPatience = 3 * time.Second

// underSystemd reports whether a service manager waits for notifications, as it does for a unit of Type=notify.
func underSystemd() bool { return os.Getenv("NOTIFY_SOCKET") != "" }

// withoutRestart gives the error of a node that was removed from its cluster the exit status of a wrong setting, after
// which systemd does not restart it. Otherwise the node would join as a new one as soon as its data was deleted.
func withoutRestart(err error) error {
	if _, expelled := errors.AsType[node.ExpelledError](err); expelled && underSystemd() {
		return usagef("%v", err)
	}
	return err
}

// refuseMisspelt fails a service's first start if a variable only looks like a setting. Nobody sees the warning there,
// and a node without its seeds would form a cluster of its own. A node that has data starts, as it always did.
func (s settings) refuseMisspelt(dataDir string) error {
	if s.misspelt && underSystemd() && !exists(dataDir, "fanfold.json") {
		return usagef("a new node does not start while variables of its environment are ignored; correct or remove those named above")
	}
	return nil
}

// systemd reports a node's start to the service manager, if there is one (see sd_notify(3)).
type systemd struct {
	logger   *slog.Logger
	waited   sync.Once
	patience *time.Timer // nil until the node has to wait
}

// waiting reports what the node waits for from other nodes. Its settings and ports have been accepted by then.
func (s *systemd) waiting(what string) {
	s.notify("STATUS=" + what)
	s.waited.Do(func() { s.patience = time.AfterFunc(peersPatience, func() { s.notify(daemon.SdNotifyReady) }) })
}

const statusServing = "STATUS=serving clients"

func (s *systemd) serving() { s.notify(daemon.SdNotifyReady + "\n" + statusServing) }

// follow keeps the status current until ctx ends. outage returns why the node is out of service, or nil.
func (s *systemd) follow(ctx context.Context, outage func() error) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	shown := statusServing
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		status := statusServing
		if why := outage(); why != nil {
			status = "STATUS=out of service: " + why.Error()
		}
		if status != shown {
			s.notify(status)
			shown = status
		}
	}
}

// stopping must be called before serve returns, so that a failed start is not reported as a success.
func (s *systemd) stopping() {
	s.waited.Do(func() {})
	if s.patience != nil {
		s.patience.Stop()
	}
}

func (s *systemd) notify(state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		s.logger.Warn("systemd cannot be notified; check NOTIFY_SOCKET", "error", err)
	}
}
