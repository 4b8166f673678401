//go:build linux

// Command floor shows the least work that a broker has to do on this kernel and disk if it syncs
// what it acknowledges. Real brokers are compared with it. It reads Kafka's Produce requests,
// takes the CRC-32C of each batch, writes the batch to its partition's file, syncs that file
// together with what else came meanwhile, and answers. It answers Fetch with sendfile alone. It
// checks and keeps nothing else: no producers' sequences, no configuration, no recovery and no
// limits. It trusts its clients, so it must only listen on loopback.
//
// With several nodes, each leads its share of the partitions, and sends what it stores to the
// others. They take the CRC, write and sync it, too. What a majority has synced is acknowledged.
// There are no elections, and a node that ends does not come back.
//
// Goroutines: one for each connection reads and writes to files, one for each connection sends its
// answers in order, one for each partition syncs, and one for each other node reads its answers. All
// of them end with the process.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/signal"
	"strings"
	"syscall"
)

func main() {
	listen := flag.String("listen", "127.0.0.1:0", "`HOST:PORT` to serve Kafka clients on")
	dir := flag.String("data-dir", "floor-data", "where the files are")
	nodes := flag.String("nodes", "", "`HOST:PORT,...` of all nodes, this one included; empty: there is no other")
	nosync := flag.Bool("no-sync", false, "acknowledge without syncing")
	flag.Parse()
	if err := run(*listen, *nodes, *dir, !*nosync); err != nil {
		fmt.Fprintln(os.Stderr, "floor:", err)
		os.Exit(1)
	}
}

func run(listen, nodes, dir string, sync bool) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	l, err := net.Listen("tcp", listen)
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { l.Close() })
	self := l.Addr().String()
	s := newServer(self, strings.Split(cmp.Or(nodes, self), ","), dir, sync)
	for {
		conn, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return nil
		}
		if err != nil {
			return err
		}
		go s.serve(conn.(*net.TCPConn))
	}
}
