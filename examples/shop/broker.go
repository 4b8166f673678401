package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/fanfold/fanfold/broker"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/server"
)

// withBroker runs a broker on free ports and in a temporary folder, until use returns.
// Do not copy this file: your own program connects to `fanfold serve`.
func withBroker(ctx context.Context, log *slog.Logger, use func(address string) error) (err error) {
	dir, err := os.MkdirTemp("", "fanfold-shop-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()

	static := map[string]string{"listeners": "PLAINTEXT://127.0.0.1:0", "offsets.topic.num.partitions": "1"}
	settings, err := configs.EffectiveBroker(configs.BrokerConfig{Static: static})
	if err != nil {
		return err
	}
	settings.DataDir, settings.NodeID, settings.HTTPListen = dir, 1, "127.0.0.1:0"
	warnings := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	node, err := server.Open(ctx, server.ConfigOf(settings, static, "example", warnings))
	if err != nil {
		return fmt.Errorf("start a broker: %w", err)
	}
	defer func() { err = errors.Join(err, node.Close(context.WithoutCancel(ctx))) }()
	if err := node.WaitReady(ctx); err != nil {
		return err
	}
	address := node.Broker.Addr(broker.DefaultListener).String()
	log.Info("the shop is open; Ctrl-C closes it", "console", fmt.Sprintf("http://%s/queues", node.Web.Addr()), "broker", address)
	return use(address)
}
