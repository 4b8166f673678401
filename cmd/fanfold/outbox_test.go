//go:build ci || processes

package main

import (
	"strings"
	"testing"
)

func TestOutboxShowsNoPasswordOfAWrongCommand(t *testing.T) {
	t.Parallel()
	const url = "postgres://shop:secret@127.0.0.1/shop"
	for _, args := range []string{
		url, "init " + url, "init --print --table " + url, "status --database " + url + "?sslmode=wrong", "retry --database postgres://shop:1/secret@127.0.0.1",
		"status -database=" + url, "relay --poll --database=" + url, "relay --http-listen --database=" + url,
		"status --database postgres://127.0.0.1/shop&password=secret", "status --database postgres:/shop:secret@127.0.0.1/shop?sslmode=disable",
		"status --database user=shop;password=secret", "status --database postgres://shop%3Asecret@127.0.0.1",
	} {
		if r := fanfold(t, "", strings.Fields("outbox "+args)...); r.status != exitUsage || strings.Contains(r.stdout+r.stderr, "secret") {
			t.Errorf("%s: %+v", args, r)
		}
	}
}
