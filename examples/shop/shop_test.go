//go:build ci

package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"testing"
	"time"
)

// TestShop runs the shop with its own broker, and looks for all that the README promises.
func TestShop(t *testing.T) {
	out, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() {
		defer stop()
		if err := errors.Join(run(ctx, "", 50*time.Millisecond, slog.New(slog.NewTextHandler(out, nil))), out.Close()); err != nil {
			t.Error(err)
		}
	})
	await := func(pattern string, read func() ([]byte, error)) string {
		for re := regexp.MustCompile(pattern); ; <-time.After(20 * time.Millisecond) {
			text, err := read()
			if found := re.Find(text); found != nil {
				return string(found)
			}
			if ctx.Err() != nil {
				t.Fatalf("nothing fits %s; %v:\n%s", pattern, err, text)
			}
		}
	}
	logged := func() ([]byte, error) { return os.ReadFile(out.Name()) }
	for _, pattern := range []string{
		`packed" order=5 `, `counted" order=5\n`, `sent" order=1 `, `warehouse=north`, `warehouse=south`, `sent" order=3 delivery=[2-9]`, `report: `,
		`added" order=\d+ total_cents=6250\n`,
	} {
		await(pattern, logged)
	}
	console := await(`http://127\.0\.0\.1:\d+`, logged)
	await(`is no address`, func() ([]byte, error) { return get(ctx, console+"/jobs?topic=mail&group=mail&state=dead") })
	await(`nightly-report`, func() ([]byte, error) { return get(ctx, console+"/schedules") })
}

func get(ctx context.Context, url string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	page, err := io.ReadAll(resp.Body)
	return page, errors.Join(err, resp.Body.Close())
}
