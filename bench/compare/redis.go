//go:build linux

package main

import (
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
)

const (
	redis        = "redis"
	redisVersion = "8.8.0"
)

// redisServer is Redis with its defaults: it keeps no log, and writes a snapshot now and then.
type redisServer struct {
	protocol // nil: its only client is BullMQ
	cache    string
}

func (*redisServer) name() string  { return redis }
func (*redisServer) title() string { return "Redis unsynced" }

func (*redisServer) install(ctx context.Context) (string, error) {
	return redisVersion, installForLibraries(ctx, redis, redisVersion)
}

func (*redisServer) prepare(_ context.Context, at *place) error { return os.MkdirAll(at.data(), 0o755) }

func (r *redisServer) command(at *place) *exec.Cmd {
	program := filepath.Join(r.cache, "redis-"+redisVersion, "bin", "redis-server")
	return exec.Command(program, "--bind", "127.0.0.1", "--port", strconv.Itoa(at.port), "--dir", at.data())
}

func (*redisServer) answers(ctx context.Context, address string, _ int) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return err
	}
	return conn.Close()
}
