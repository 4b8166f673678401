package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/fanfold/fanfold/internal/files/rabbitdefs"
	"github.com/fanfold/fanfold/internal/wait"
)

// What has become of an entry of a file with definitions.
const (
	ImportCreated = "created" // in a dry run: it would be
	ImportExists  = "exists"
	ImportFailed  = "failed"
	ImportSkipped = "skipped" // Fanfold has no such thing, or only a part of it
)

// ImportedEntry is an entry of the file.
type ImportedEntry struct {
	Kind        string `json:"kind"`
	VirtualHost string `json:"vhost,omitempty"`
	Name        string `json:"name"`
	Result      string `json:"result"`
	Detail      string `json:"detail,omitempty"` // why it has failed or is skipped, and what to do
}

// importTries is how often a declaration is sent while the broker says that it is busy.
const importTries = 5

// Import declares what a plan has, one by one, and passes each result to done. It goes on after an entry
// that the broker refuses. After an error it can be run again.
func (c *AMQP) Import(ctx context.Context, plan *rabbitdefs.Plan, dryRun bool, done func(ImportedEntry)) (err error) {
	failed := map[ImportedEntry]bool{}
	declare := func(e ImportedEntry, needs []ImportedEntry, method string, body any, path ...string) {
		for _, needed := range append(needs, ImportedEntry{Kind: "vhost", VirtualHost: e.VirtualHost, Name: e.VirtualHost}) {
			// A queue that exists with other arguments is not the one that the file means.
			if failed[needed] {
				e.Result, e.Detail = ImportFailed, fmt.Sprintf("%s %s has failed", needed.Kind, needed.Name)
			}
		}
		if err == nil && e.Result == "" {
			key := e
			e.Result, e.Detail, err = c.declare(ctx, method, fmt.Sprint(pathOf(path...), "?dry_run=", dryRun), body)
			failed[key] = e.Result == ImportFailed
		}
		if err == nil {
			done(e)
		}
	}
	entry := func(kind, virtualHost, name string) ImportedEntry {
		return ImportedEntry{Kind: kind, VirtualHost: virtualHost, Name: name}
	}
	for _, name := range plan.VirtualHosts {
		declare(entry("vhost", name, name), nil, http.MethodPut, nil, "vhosts", name)
	}
	for _, x := range plan.Exchanges {
		declare(entry("exchange", x.VirtualHost, x.Name), nil, http.MethodPut, x, "exchanges", x.VirtualHost, x.Name)
	}
	for _, q := range plan.Queues {
		declare(entry("queue", q.VirtualHost, q.Name), nil, http.MethodPut, q, "queues", q.VirtualHost, q.Name)
	}
	for _, b := range plan.Bindings {
		ends := []ImportedEntry{entry("exchange", b.VirtualHost, b.Source), entry(b.DestinationType, b.VirtualHost, b.Destination)}
		declare(entry("binding", b.VirtualHost, b.String()), ends, http.MethodPost, b, "bindings", b.VirtualHost, "e", b.Source, b.DestinationType[:1], b.Destination)
	}
	for _, n := range plan.Notes {
		done(ImportedEntry{n.Kind, n.VirtualHost, n.Name, ImportSkipped, n.Advice})
	}
	return err
}

// declare returns an error only if further declarations would fail too.
func (c *AMQP) declare(ctx context.Context, method, path string, body any) (result, detail string, _ error) {
	for try := 1; ; try++ {
		created, err := c.call(ctx, method, path, body, nil)
		refused, ok := errors.AsType[*RefusedError](err)
		switch {
		case created:
			return ImportCreated, "", nil
		case err == nil:
			return ImportExists, "", nil
		case !ok || refused.Status == http.StatusUnauthorized:
			return "", "", err
		case refused.Status != http.StatusServiceUnavailable:
			return ImportFailed, refused.Reason, nil
		case try == importTries || !wait.For(ctx, time.Second):
			return "", "", err
		}
	}
}
