//go:build processes && unix

package main

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// A wiring is what connects the nodes of a fleet, so that it can be broken.
type wiring interface {
	// block stops what one node sends to another, or lets it pass again.
	block(from, to int32, blocked bool)

	// cut ends the connections between two nodes.
	cut(a, b int32)
}

// helloNode is the node id that a node tells another first of all
// (docs/internals/peer-protocol.md).
func helloNode(sent []byte) (id int32, known bool) {
	const head, tagNodeID = 16, 2
	if len(sent) < head {
		return 0, false
	}
	fields := sent[head:]
	if n := int(binary.BigEndian.Uint16(sent[10:])); len(fields) >= n {
		fields = fields[:n]
	} else {
		return 0, false
	}
	for len(fields) >= 4 {
		tag, n := binary.BigEndian.Uint16(fields), int(binary.BigEndian.Uint16(fields[2:]))
		if fields = fields[4:]; n > len(fields) {
			return 0, false
		}
		if tag == tagNodeID && n == 4 {
			return int32(binary.BigEndian.Uint32(fields)), true
		}
		fields = fields[n:]
	}
	return 0, false
}

// proxied connects nodes through proxies.
type proxied struct{ links *proctest.Links }

func (p proxied) block(from, to int32, blocked bool) {
	p.links.Set(from, to, proctest.Rule{Blocked: blocked})
}

func (p proxied) cut(a, b int32) { p.links.Cut(a, b) }

// wireByProxies has nodes that are not started yet connect to each other through
// proxies.
func (f *fleet) wireByProxies() proxied {
	f.t.Helper()
	links := proctest.NewLinks(helloNode)
	f.t.Cleanup(links.Close)
	for i, s := range f.nodes {
		address, err := links.Listen(int32(i+1), f.peers[i])
		if err != nil {
			f.t.Fatal(err)
		}
		s.args = append(s.args, "--peer-advertise", address)
		f.seeds[i] = address
	}
	return proxied{links}
}

// namespaces connects nodes by a network of virtual devices, each node in a
// network namespace of its own.
type namespaces struct {
	t      *testing.T
	prefix string // of the names of all that is made
	subnet string // its first three numbers
	macs   map[int32]string
}

// wireByNamespaces puts nodes that are not started yet into namespaces, or skips
// the test where that is not possible.
func (f *fleet) wireByNamespaces() *namespaces {
	f.t.Helper()
	if runtime.GOOS != "linux" || os.Getuid() != 0 {
		f.t.Skip("network namespaces take Linux and root")
	}
	n := &namespaces{t: f.t, prefix: fmt.Sprintf("ff%06x", rand.Uint32N(1<<24)), macs: map[int32]string{}}
	// 198.18.0.0/15 is for tests of networks (RFC 2544).
	n.subnet = fmt.Sprintf("198.18.%d", rand.IntN(256))
	f.t.Cleanup(func() {
		f.kill()
		for i := range f.nodes {
			_ = n.ip("netns", "del", n.name(int32(i+1)))
		}
		_ = n.ip("link", "del", n.prefix)
	})
	if err := n.bridge(); err != nil {
		f.t.Skipf("no network of virtual devices can be made: %v", err)
	}
	for i, s := range f.nodes {
		id := int32(i + 1)
		if err := n.add(id); err != nil {
			f.t.Skipf("no network namespace can be made: %v", err)
		}
		s.via = []string{"ip", "netns", "exec", n.name(id)}
		f.move(s, id, n.address(id, "9092"), n.address(id, "9093"))
	}
	return n
}

// move gives a node that is not started yet other addresses.
func (f *fleet) move(s *server, id int32, address, peer string) {
	for i, arg := range s.args {
		if arg == "--peer-listen" {
			s.args[i+1] = peer
		}
	}
	s.address, s.addresses = address, []string{address}
	f.addresses[id-1], f.peers[id-1], f.seeds[id-1] = address, peer, peer
}

func (n *namespaces) name(id int32) string { return fmt.Sprintf("%sn%d", n.prefix, id) }

func (n *namespaces) host(id int32) string { return fmt.Sprintf("%s.%d", n.subnet, id) }

func (n *namespaces) address(id int32, port string) string {
	return net.JoinHostPort(n.host(id), port)
}

func (n *namespaces) ip(args ...string) error {
	if out, err := exec.Command("ip", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("ip %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return nil
}

func (n *namespaces) all(commands ...string) error {
	for _, c := range commands {
		if err := n.ip(strings.Fields(c)...); err != nil {
			return err
		}
	}
	return nil
}

// bridge makes what all nodes and this process are connected to.
func (n *namespaces) bridge() error {
	return n.all(
		fmt.Sprintf("link add %s type bridge", n.prefix),
		fmt.Sprintf("addr add %s.254/24 dev %s", n.subnet, n.prefix),
		fmt.Sprintf("link set %s up", n.prefix),
	)
}

// add makes the namespace of a node.
func (n *namespaces) add(id int32) error {
	name := n.name(id)
	n.macs[id] = fmt.Sprintf("02:00:00:00:00:%02x", id)
	return n.all(
		"netns add "+name,
		fmt.Sprintf("link add %sv%d type veth peer name eth0 netns %s", n.prefix, id, name),
		fmt.Sprintf("link set %sv%d master %s up", n.prefix, id, n.prefix),
		fmt.Sprintf("-n %s link set eth0 address %s", name, n.macs[id]),
		fmt.Sprintf("-n %s addr add %s/24 dev eth0", name, n.host(id)),
		fmt.Sprintf("-n %s link set eth0 up", name),
		fmt.Sprintf("-n %s link set lo up", name),
	)
}

// block sends a node's packets for another one to a device that does not exist.
func (n *namespaces) block(from, to int32, blocked bool) {
	n.t.Helper()
	mac := n.macs[to]
	if blocked {
		mac = "02:00:00:00:ff:ff"
	}
	if err := n.ip("-n", n.name(from), "neigh", "replace", n.host(to), "lladdr", mac, "dev", "eth0", "nud", "permanent"); err != nil {
		n.t.Error(err)
	}
}

// cut can not be done to a network: it is blocked for a moment.
func (n *namespaces) cut(a, b int32) {
	n.block(a, b, true)
	n.block(a, b, false)
}
