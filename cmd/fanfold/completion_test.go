//go:build ci || processes

package main

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kfake"
)

func TestCompletion(t *testing.T) {
	t.Parallel()
	for shell, text := range map[string]string{"bash": "__start_fanfold", "zsh": "#compdef fanfold", "fish": "complete -c fanfold", "powershell": "Register-ArgumentCompleter"} {
		want(t, succeed(t, "", "completion", shell), text)
	}
	newBroker(t, kfake.SeedTopics(1, "orders", "clicks"))
	want(t, succeed(t, "", "__complete", "consume", ""), "orders\n", "clicks\n")
	if out := succeed(t, "", "__complete", "topic", "describe", "orders", ""); strings.Contains(out, "orders") {
		t.Errorf("offers what is there already: %q", out)
	}
	want(t, succeed(t, "", "__complete", "topic", "create", "x", "-c", "reten"), "retention.ms=")
	want(t, succeed(t, "", "__complete", "produce", "t", "-z", ""), "zstd")
	want(t, succeed(t, "", "__complete", "help", "group", ""), "reset-offsets")
	if r := fanfold(t, "", "__complete", "consume", "--brokers", "127.0.0.1:1", ""); r.status != exitOK || strings.Contains(r.stdout, "orders") {
		t.Errorf("without a broker: %+v", r)
	}
}
