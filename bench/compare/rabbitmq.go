//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
)

// rabbitServer is RabbitMQ with quorum queues: a message is confirmed when it is synced. It takes
// part in the workloads of queues alone.
//
// Queues stand for partitions. RabbitMQ does not confirm what workers acknowledge, as the others
// do.
type rabbitServer struct {
	cache  string
	queues map[string]int // that stand for a topic
}

func (*rabbitServer) name() string  { return rabbitmq }
func (*rabbitServer) title() string { return "RabbitMQ quorum" }

// debianPackages are RabbitMQ and the parts of Erlang that it needs.
var debianPackages = []string{
	"rabbitmq-server", "erlang-base", "erlang-asn1", "erlang-crypto", "erlang-eldap", "erlang-inets", "erlang-mnesia", "erlang-os-mon",
	"erlang-parsetools", "erlang-public-key", "erlang-runtime-tools", "erlang-ssl", "erlang-syntax-tools", "erlang-tools", "erlang-xmerl",
}

func (r *rabbitServer) tree() string   { return filepath.Join(r.cache, "rabbitmq-debian") }
func (r *rabbitServer) erlang() string { return filepath.Join(r.tree(), "usr/lib/erlang") }

// install unpacks Debian's packages into the cache. If they were installed, a server would start
// at once, on all addresses of the machine.
func (r *rabbitServer) install(ctx context.Context) (string, error) {
	if _, err := os.Stat(r.tree()); err != nil {
		if err := r.fetch(ctx); err != nil {
			return "", fmt.Errorf("fetch RabbitMQ from Debian's packages: %w", err)
		}
	}
	script, err := r.script()
	if err != nil {
		return "", err
	}
	if err := quietly(exec.CommandContext(ctx, filepath.Join(r.erlang(), "bin/erl"), "-noinput", "-eval", "halt()")); err != nil {
		return "", fmt.Errorf("run Erlang: %w", err)
	}
	_, version, _ := strings.Cut(filepath.Base(filepath.Dir(filepath.Dir(script))), "-")
	return version, nil
}

func (r *rabbitServer) script() (string, error) {
	found, err := filepath.Glob(filepath.Join(r.tree(), "usr/lib/rabbitmq/lib/rabbitmq_server-*/sbin/rabbitmq-server"))
	if err != nil || len(found) != 1 {
		return "", errors.Join(err, fmt.Errorf("%s has no RabbitMQ; remove it to have it fetched again", r.tree()))
	}
	return found[0], nil
}

func (r *rabbitServer) fetch(ctx context.Context) error {
	if err := os.MkdirAll(r.cache, 0o755); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(r.cache, "fetching-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	download := exec.CommandContext(ctx, "apt-get", append([]string{"download"}, debianPackages...)...)
	download.Dir = dir
	if err := quietly(download); err != nil {
		return err
	}
	packages, err := filepath.Glob(filepath.Join(dir, "*.deb"))
	if err != nil {
		return err
	}
	tree := filepath.Join(dir, "tree")
	for _, p := range packages {
		if err := quietly(exec.CommandContext(ctx, "dpkg-deb", "-x", p, tree)); err != nil {
			return err
		}
	}
	// Debian's script looks for Erlang where it would be installed.
	start := fmt.Sprintf(`#!/bin/sh
export ROOTDIR=%s EMU=beam PROGNAME=erl
export BINDIR=$(echo "$ROOTDIR"/erts-*/bin)
exec "$BINDIR/erlexec" "$@"
`, r.erlang())
	if err := os.WriteFile(filepath.Join(tree, "usr/lib/erlang/bin/erl"), []byte(start), 0o755); err != nil {
		return err
	}
	return os.Rename(tree, r.tree())
}

func (*rabbitServer) prepare(_ context.Context, at *place) error {
	return errors.Join(
		os.WriteFile(filepath.Join(at.dir, "rabbitmq.conf"), fmt.Appendf(nil, "listeners.tcp.default = %s\n", at.address()), 0o644),
		os.WriteFile(filepath.Join(at.dir, "enabled_plugins"), []byte("[].\n"), 0o644),
	)
}

func (r *rabbitServer) command(at *place) *exec.Cmd {
	script, _ := r.script() // install has found it
	cmd := exec.Command(script)
	cmd.Env = append(os.Environ(),
		"PATH="+filepath.Join(r.erlang(), "bin")+":"+os.Getenv("PATH"), "HOME="+at.dir,
		"RUNNING_UNDER_SYSTEMD=true", // the script becomes the server, whose CPU time is measured
		"RABBITMQ_NODENAME=compare@localhost", "RABBITMQ_DIST_PORT="+strconv.Itoa(at.inner),
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=-kernel inet_dist_use_interface {127,0,0,1}",
		"RABBITMQ_CONF_ENV_FILE="+filepath.Join(at.dir, "none"), "RABBITMQ_CONFIG_FILE="+filepath.Join(at.dir, "rabbitmq.conf"),
		"RABBITMQ_ENABLED_PLUGINS_FILE="+filepath.Join(at.dir, "enabled_plugins"),
		"RABBITMQ_MNESIA_BASE="+at.data(), "RABBITMQ_LOGS=-",
	)
	cmd.Env = append(cmd.Env, portMapper(at)...)
	return cmd
}

// beside is Erlang's port mapper. The server would start one that outlasts it.
func (r *rabbitServer) beside(at *place) *exec.Cmd {
	found, _ := filepath.Glob(filepath.Join(r.erlang(), "erts-*/bin/epmd"))
	cmd := exec.Command(strings.Join(found, ""))
	cmd.Env = append(os.Environ(), portMapper(at)...)
	return cmd
}

func portMapper(at *place) []string {
	return []string{"ERL_EPMD_ADDRESS=127.0.0.1", "ERL_EPMD_PORT=" + strconv.Itoa(at.mapper)}
}
