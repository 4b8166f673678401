package peer

import (
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// rerouted is how long it may take until a silent link is bypassed.
const rerouted = 2500 * time.Millisecond

// relaying starts connected nodes with Config.Relay. The result is by node id.
func (n *testNet) relaying(count int32, change func(id int32, cfg *Config)) []*testNode {
	nodes := make([]*testNode, count+1)
	for id := int32(1); id <= count; id++ {
		nodes[id] = n.start(testHello(id, 11*uint64(id)), func(cfg *Config) {
			cfg.Relay = true
			if change != nil {
				change(id, cfg)
			}
		})
		n.t.Cleanup(nodes[id].close)
	}
	n.peers(nodes[1:]...)
	pass(1300 * time.Millisecond) // just after a ping, so that silence is noticed as late as possible
	for _, x := range nodes[1:] {
		x.takeEvents()
	}
	return nodes
}

// reaches checks the route to a peer, and that all lanes work on it.
func (x *testNode) reaches(to, via int32) {
	x.t.Helper()
	if got, relayed := x.Relays()[to]; relayed != (via != direct) || relayed && got != via {
		x.t.Fatalf("node %d has the relays %v, want %d for node %d\n%s", x.id, x.Relays(), via, to, x.log)
	}
	for _, lane := range []Lane{Urgent, Bulk, Catchup} {
		if err := x.echo(to, lane, strings.Repeat("x", 300_000)); err != nil {
			x.t.Fatalf("%v lane from node %d to %d: %v\n%s", lane, x.id, to, err, x.log)
		}
	}
}

func relayedMetric(t *testing.T, from prometheus.Gatherer) map[string]float64 {
	families, err := from.Gather()
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]float64{}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == "fanfold_peer_relayed" {
				values[m.GetLabel()[0].GetValue()] = m.GetGauge().GetValue()
			}
		}
	}
	return values
}

func TestSilentLinkIsBypassed(t *testing.T) {
	for name, bothWays := range map[string]bool{"both ways": true, "one way": false} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, n *testNet) {
				registry := prometheus.NewRegistry()
				x := n.relaying(3, func(id int32, cfg *Config) {
					if id == 1 {
						cfg.Registerer = registry
					}
				})
				connections := n.net.Connections()
				n.net.Block(n.net.Host(1), n.net.Host(2))
				if bothWays {
					n.net.Block(n.net.Host(2), n.net.Host(1))
				}
				pass(rerouted)
				x[1].reaches(2, 3)
				x[2].reaches(1, 3)
				pass(time.Minute)
				if got := x[1].takeEvents() + x[3].takeEvents(); got != "down 2 false, up 2/22" {
					t.Errorf("callbacks: %s", got)
				}
				if got := relayedMetric(t, registry); !maps.Equal(got, map[string]float64{"2": 1, "3": 0}) {
					t.Errorf("the metric has %v", got)
				}
				n.net.HealAll()
				pass((healedAfter + 2) * probeInterval)
				x[1].reaches(2, direct)
				x[2].reaches(1, direct)
				if got := n.net.Connections(); got != connections {
					t.Errorf("%d ends of connections are open, and %d were before", got, connections)
				}
				for _, line := range []string{"peer=2 address=10.0.0.2:9093 via=3", `works again" peer=2`} {
					if strings.Count(x[1].log.String(), line) != 1 {
						t.Errorf("the log must have %q once:\n%s", line, x[1].log)
					}
				}
			})
		})
	}
}

func TestLinkThatRefusesIsBypassed(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		x := n.relaying(3, func(id int32, cfg *Config) {
			dial := cfg.Dial
			cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
				if id == 1 && address == n.address(2) {
					return nil, syscall.ECONNREFUSED
				}
				return dial(ctx, address)
			}
		})
		x[1].reaches(2, 3)
		x[2].reaches(1, direct)
	})
}

func TestReturnToTheDirectLink(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		x := n.relaying(3, nil)
		for range 5 {
			n.cutOff(1, 2, n.net.Block)
			pass(rerouted)
			n.net.HealAll()
			pass(2 * probeInterval)
		}
		if got := x[1].takeEvents(); got != "down 2 false, up 2/22" {
			t.Errorf("callbacks while the link comes and goes: %s", got)
		}
		n.net.Slow(n.net.Host(3), n.net.Host(1), 50*time.Millisecond)
		for end := time.Now().Add(healedAfter * probeInterval); time.Now().Before(end); pass(time.Millisecond) {
			if err := x[1].echo(2, Bulk, "once"); err != nil && !errors.Is(err, ErrNotConnected) {
				t.Fatalf("the outcome of a request is not known: %v", err)
			}
		}
		x[1].reaches(2, direct)
	})
}

func TestRelayIsReplaced(t *testing.T) {
	for name, power := range map[string]bool{"killed": false, "without power": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, n *testNet) {
				x := n.relaying(5, nil)
				n.cutOff(1, 2, n.net.Block)
				n.cutOff(5, 2, n.net.Block)
				pass(2 * rerouted)
				first := x[1].Relays()[2]
				x[1].reaches(2, first)
				n.net.Host(int(first)).Stop(power)
				pass(2 * rerouted)
				x[1].reaches(2, 3+4-first)
				if got := x[1].takeEvents(); strings.Contains(got, "down 2 true") {
					t.Errorf("the relay's end is taken for the peer's: %s", got)
				}
				n.net.Host(2).Stop(power)
				pass(3 * rerouted)
				if via, relayed := x[1].Relays()[2]; relayed {
					t.Errorf("a node that is gone is reached through node %d", via)
				}
			})
		})
	}
}

func TestStoppedPeerIsNoBrokenLink(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		var dials atomic.Int32
		x := n.relaying(3, func(_ int32, cfg *Config) {
			dial := cfg.Dial
			cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
				dials.Add(1)
				return dial(ctx, address)
			}
		})
		dials.Store(0)
		pass(time.Minute)
		if got := dials.Load(); got != 0 {
			t.Errorf("healthy nodes have dialed %d times", got)
		}
		for lasts := time.Second; lasts < 6*time.Second; lasts += 130 * time.Millisecond {
			n.net.Freeze(n.net.Host(2))
			pass(lasts)
			n.net.Thaw(n.net.Host(2))
			pass(rerouted)
			x[1].reaches(2, direct)
			x[2].reaches(1, direct)
		}
	})
}

// A Mesh without Config.Relay speaks as the releases before tunnels do.
func TestOlderNodesGetNoTunnels(t *testing.T) {
	for _, old := range []int32{2, 3} {
		simulate(t, func(t *testing.T, n *testNet) {
			x := n.relaying(3, func(id int32, cfg *Config) { cfg.Relay = id != old })
			n.cutOff(1, 2, n.net.Block)
			pass(4 * rerouted)
			if len(x[1].Relays()) > 0 || strings.Contains(x[old].log.String(), "refused a node") {
				t.Errorf("node %d is old; the relays are %v, and it logs:\n%s", old, x[1].Relays(), x[old].log)
			}
			n.net.HealAll()
			pass(rerouted)
			x[1].reaches(2, direct)
		})
	}
}

func TestLimitsOfTunnels(t *testing.T) {
	simulate(t, func(t *testing.T, n *testNet) {
		x := n.relaying(3, nil)
		refused := func(err error, why string) {
			t.Helper()
			if err == nil || !strings.Contains(err.Error(), why) {
				t.Errorf("got %v, want a refusal with %q", err, why)
			}
		}
		guest := n.start(testHello(9, 99), nil)
		defer guest.close()
		guest.SetPeers(map[int32]string{3: n.address(3)})
		pass(time.Second)
		_, err := guest.openTunnel(t.Context(), 3, 2)
		refused(err, "node 9 is not a member")
		_, err = x[1].openTunnel(t.Context(), 3, 9)
		refused(err, "does not reach node 9")

		var open [maxTunnels]net.Conn
		for i := range open {
			if open[i], err = x[1].openTunnel(t.Context(), 3, 2); err != nil {
				t.Fatal(err)
			}
		}
		_, err = x[1].openTunnel(t.Context(), 3, 2)
		refused(err, "carries 16 tunnels")

		if _, err := x[1].greet(t.Context(), open[0], tunnel, x[1].expect(2)); err != nil {
			t.Fatal(err)
		}
		refused(askForTunnel(open[0], 3), "cannot carry another tunnel")

		n.net.Block(n.net.Host(3), n.net.Host(2))
		if err := open[1].SetWriteDeadline(time.Now().Add(100 * time.Millisecond)); err != nil {
			t.Fatal(err)
		}
		if sent, err := open[1].Write(make([]byte, 4<<20)); sent > 1<<20 || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("the relay takes %d bytes that it cannot pass on: %v", sent, err)
		}
		n.net.HealAll()

		if _, err := open[2].Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Errorf("an unused tunnel ends with %v", err)
		}
		if !x[1].probe(t.Context(), 3, 2, time.Second) {
			t.Error("tunnels that have ended still count")
		}
	})
}
