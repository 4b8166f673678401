package proctest

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
)

// Network is a bridge of virtual devices that connects this process with hosts, each of which is a network namespace.
// Unlike [Links], it loses real packets, and it also works for connections with TLS. Hosts are numbered from 1.
type Network struct {
	t      testing.TB
	prefix string // of the names of all devices and namespaces
	subnet string // the first three numbers of all addresses
}

// NewNetwork makes a network for the duration of the test. It skips the test where that is not possible.
func NewNetwork(t testing.TB, hosts int32) *Network {
	t.Helper()
	if runtime.GOOS != "linux" || os.Getuid() != 0 {
		t.Skip("network namespaces need Linux and root")
	}
	n := &Network{
		t:      t,
		prefix: fmt.Sprintf("ff%06x", rand.Uint32N(1<<24)),
		subnet: fmt.Sprintf("198.18.%d", rand.IntN(256)), // 198.18.0.0/15 is for tests of networks (RFC 2544)
	}
	t.Cleanup(func() {
		for host := range hosts {
			_ = ip("netns del " + n.namespace(host+1))
		}
		_ = ip("link del " + n.prefix)
	})
	if err := n.addBridge(); err != nil {
		t.Skipf("no network of virtual devices can be made: %v", err)
	}
	for host := range hosts {
		if err := n.addHost(host + 1); err != nil {
			t.Skipf("no network namespace can be made: %v", err)
		}
	}
	return n
}

// IP returns the address of a host.
func (n *Network) IP(host int32) string { return fmt.Sprintf("%s.%d", n.subnet, host) }

// Via returns the [Options.Via] that starts a process on a host.
func (n *Network) Via(host int32) []string {
	return []string{"ip", "netns", "exec", n.namespace(host)}
}

// Block makes the network lose the packets from one host to another, or deliver them again.
func (n *Network) Block(from, to int32, blocked bool) {
	n.t.Helper()
	device := mac(to)
	if blocked {
		device = "02:00:00:00:ff:ff" // no device has this address
	}
	if err := ip(fmt.Sprintf("-n %s neigh replace %s lladdr %s dev eth0 nud permanent", n.namespace(from), n.IP(to), device)); err != nil {
		n.t.Error(err)
	}
}

// Limit lets a host send only so many bytes a second, until the test ends.
func (n *Network) Limit(host int32, speed int) error {
	return ip(fmt.Sprintf("netns exec %s tc qdisc add dev eth0 root tbf rate %dbps burst 32kb latency 200ms", n.namespace(host), speed))
}

func (n *Network) namespace(host int32) string { return fmt.Sprintf("%sn%d", n.prefix, host) }

func mac(host int32) string { return fmt.Sprintf("02:00:00:00:00:%02x", host) }

func (n *Network) addBridge() error {
	return ip(
		fmt.Sprintf("link add %s type bridge", n.prefix),
		fmt.Sprintf("addr add %s.254/24 dev %s", n.subnet, n.prefix),
		fmt.Sprintf("link set %s up", n.prefix),
	)
}

func (n *Network) addHost(host int32) error {
	name := n.namespace(host)
	return ip(
		"netns add "+name,
		fmt.Sprintf("link add %sv%d type veth peer name eth0 netns %s", n.prefix, host, name),
		fmt.Sprintf("link set %sv%d master %s up", n.prefix, host, n.prefix),
		fmt.Sprintf("-n %s link set eth0 address %s", name, mac(host)),
		fmt.Sprintf("-n %s addr add %s/24 dev eth0", name, n.IP(host)),
		fmt.Sprintf("-n %s link set eth0 up", name),
		fmt.Sprintf("-n %s link set lo up", name),
	)
}

// ip runs commands of ip(8) until one fails.
func ip(commands ...string) error {
	for _, command := range commands {
		if out, err := exec.Command("ip", strings.Fields(command)...).CombinedOutput(); err != nil {
			return fmt.Errorf("ip %s: %w: %s", command, err, out)
		}
	}
	return nil
}
