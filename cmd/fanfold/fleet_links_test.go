//go:build processes && unix

package main

import (
	"encoding/binary"
	"net"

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
type namespaces struct{ network *proctest.Network }

// wireByNamespaces puts nodes that are not started yet into namespaces, or skips
// the test where that is not possible.
func (f *fleet) wireByNamespaces() namespaces {
	f.t.Helper()
	network := proctest.NewNetwork(f.t, int32(len(f.nodes)))
	for i, s := range f.nodes {
		id := int32(i + 1)
		s.via = network.Via(id)
		f.move(s, id, net.JoinHostPort(network.IP(id), "9092"), net.JoinHostPort(network.IP(id), "9093"))
	}
	return namespaces{network}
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

func (n namespaces) block(from, to int32, blocked bool) { n.network.Block(from, to, blocked) }

// cut can not be done to a network: it is blocked for a moment.
func (n namespaces) cut(a, b int32) {
	n.block(a, b, true)
	n.block(a, b, false)
}
