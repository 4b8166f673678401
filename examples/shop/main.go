// Command shop is a small shop on Fanfold: orders fan out to inventory, analytics and mail.
//
//	go run ./examples/shop
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/fanfold/fanfold/client"
)

func main() {
	brokers := flag.String("brokers", "", "`HOST:PORT` of your own broker (default: the shop starts one)")
	every := flag.Duration("every", time.Second, "time between two orders")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, *brokers, *every, slog.Default())
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "shop:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, brokers string, every time.Duration, log *slog.Logger) error {
	if brokers == "" {
		return withBroker(ctx, log, func(address string) error { return run(ctx, address, every, log) })
	}
	c, err := client.New(client.Config{Brokers: []string{brokers}, Name: "shop", Logger: log})
	if err != nil {
		return err
	}
	s := &shop{client: c, log: log}
	if err := s.declare(ctx); err != nil {
		return errors.Join(err, c.Close())
	}
	return errors.Join(s.run(ctx, every), c.Close())
}
