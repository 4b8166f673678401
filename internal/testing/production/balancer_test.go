//go:build processes

package production

import (
	"context"
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"
)

// balancer gives each connection to the next node, and checks the nodes' ports by connecting to them.
type balancer struct {
	ports
	running sync.WaitGroup
	mu      struct {
		sync.Mutex
		checks map[string][]string // the source addresses of the checks, by target
	}
}

func startBalancer(t *testing.T, nodes []*node) *balancer {
	t.Helper()
	b, ctx := &balancer{}, t.Context()
	b.mu.checks = map[string][]string{}
	t.Cleanup(b.running.Wait)
	listen := func(port func(*node) string) string {
		listener, err := net.Listen("tcp", freeAddress(t))
		must(t, err)
		context.AfterFunc(ctx, func() { _ = listener.Close() })
		for _, n := range nodes {
			b.mu.Lock()
			b.mu.checks[port(n)] = nil
			b.mu.Unlock()
			b.running.Go(func() { b.check(ctx, port(n)) })
		}
		b.running.Go(func() {
			for turn := 0; ; turn++ {
				client, err := listener.Accept()
				if err != nil {
					return
				}
				b.running.Go(func() { b.forward(ctx, client, port(nodes[turn%len(nodes)])) })
			}
		})
		return listener.Addr().String()
	}
	b.kafka = listen(func(n *node) string { return n.kafka })
	b.http = listen(func(n *node) string { return n.http })
	b.sqs = listen(func(n *node) string { return n.sqs })
	b.amqp = listen(func(n *node) string { return n.amqp })
	return b
}

// forward ignores errors: the client sees each of them as a closed connection.
func (b *balancer) forward(ctx context.Context, client net.Conn, target string) {
	closeClient := func() { _ = client.Close() }
	defer closeClient()
	stop := context.AfterFunc(ctx, closeClient)
	defer stop()
	server, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	b.running.Go(func() {
		_, _ = io.Copy(server, client)
		_ = server.Close()
	})
	_, _ = io.Copy(client, server)
}

// check connects and sends nothing. Balancers end such a connection with FIN or with RST, so it alternates.
func (b *balancer) check(ctx context.Context, target string) {
	for reset := false; ; reset = !reset {
		if conn, err := net.Dial("tcp", target); err == nil {
			if reset {
				_ = conn.(*net.TCPConn).SetLinger(0)
			}
			_ = conn.Close()
			b.mu.Lock()
			b.mu.checks[target] = append(b.mu.checks[target], conn.LocalAddr().String())
			b.mu.Unlock()
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(500 * time.Millisecond):
		}
	}
}

// testChecksAreNotLogged must run before the rows, whose clients may get the source ports of earlier checks.
func (cl *cluster) testChecksAreNotLogged(t *testing.T) {
	var sources []string
	must(t, poll(func() error {
		cl.balancer.mu.Lock()
		defer cl.balancer.mu.Unlock()
		sources = nil
		for target, from := range cl.balancer.mu.checks {
			if len(from) < 4 {
				return fmt.Errorf("%s has passed only %d checks", target, len(from))
			}
			sources = append(sources, from...)
		}
		return nil
	}))
	ofCheck := regexp.MustCompile(`.*(` + strings.Join(sources, "|") + `)\b.*`)
	for _, n := range cl.nodes {
		for _, line := range ofCheck.FindAllString(n.process.Stderr()[n.startLog:], -1) {
			t.Errorf("node %d has logged a TCP check: %s", n.id, line)
		}
	}
}
