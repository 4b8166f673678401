package proctest

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// Distance describes the path between two hosts.
type Distance struct {
	RoundTrip time.Duration
	Loss      float64 // the fraction of the packets that is lost, in each direction
	MTU       int     // larger packets are lost without notice to the sender; 0: none
}

const (
	// packetBytes is the MTU of the relay's devices.
	packetBytes = 1500
	// packetsInFlight is how many packets a path holds. It drops further ones, as a router does.
	packetsInFlight = 4096
	// destinationHost is the position of the destination address's last byte in an IPv4 header.
	destinationHost = 19
)

// Relay is a second network between the hosts of a [Network], which delays and loses packets. Each host has a TUN
// device, and this process carries the packets between them, because some kernels lack netem.
type Relay struct {
	subnet  string
	devices map[int32]*os.File
	paths   map[[2]int32]*path // by source and destination
	lost    atomic.Int64
}

type path struct {
	distance atomic.Pointer[Distance]
	packets  chan packet
}

type packet struct {
	data []byte
	due  time.Time
}

// NewRelay adds a relay for the duration of the test. At first it neither delays nor loses packets.
func (n *Network) NewRelay(hosts int32, seed uint64) *Relay {
	n.t.Helper()
	r := &Relay{subnet: strings.Replace(n.subnet, ".18.", ".19.", 1), devices: map[int32]*os.File{}, paths: map[[2]int32]*path{}}
	var readers, writers sync.WaitGroup
	n.t.Cleanup(func() {
		for _, device := range r.devices {
			device.Close()
		}
		readers.Wait()
		for _, p := range r.paths {
			close(p.packets)
		}
		writers.Wait()
	})
	for host := int32(1); host <= hosts; host++ {
		if err := r.addDevice(n, host); err != nil {
			n.t.Skipf("no TUN device can be made: %v", err)
		}
	}
	for from := range r.devices {
		for to, device := range r.devices {
			p := &path{packets: make(chan packet, packetsInFlight)}
			p.distance.Store(&Distance{})
			r.paths[[2]int32{from, to}] = p
			writers.Go(func() { p.deliver(device) })
		}
	}
	for host := range r.devices {
		readers.Go(func() { r.forward(host, rand.New(rand.NewPCG(seed, uint64(host)))) })
	}
	return r
}

// IP returns the address at which other hosts reach a host through the relay.
func (r *Relay) IP(host int32) string { return fmt.Sprintf("%s.%d", r.subnet, host) }

// Set sets the distance between two hosts.
func (r *Relay) Set(a, b int32, d Distance) {
	r.paths[[2]int32{a, b}].distance.Store(&d)
	r.paths[[2]int32{b, a}].distance.Store(&d)
}

// Lost returns how many packets the relay has dropped.
func (r *Relay) Lost() int64 { return r.lost.Load() }

func (r *Relay) addDevice(n *Network, host int32) error {
	name := fmt.Sprintf("%st%d", n.prefix, host)
	request, err := unix.NewIfreq(name)
	if err != nil {
		return err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		unix.Close(fd)
		return err
	}
	r.devices[host] = os.NewFile(uintptr(fd), name) // Go's poller can watch it only after TUNSETIFF
	namespace := n.namespace(host)
	return ip(
		fmt.Sprintf("link set %s netns %s", name, namespace),
		fmt.Sprintf("-n %s addr add %s/24 dev %s", namespace, r.IP(host), name),
		fmt.Sprintf("-n %s link set %s mtu %d txqueuelen %d up", namespace, name, packetBytes, packetsInFlight),
	)
}

// forward puts a host's packets on their paths, until its device is closed.
func (r *Relay) forward(from int32, random *rand.Rand) {
	for {
		data := make([]byte, packetBytes)
		size, err := r.devices[from].Read(data)
		if err != nil {
			return
		}
		p := r.paths[[2]int32{from, int32(data[destinationHost])}]
		if isIPv4 := data[0]>>4 == 4; !isIPv4 || p == nil {
			continue
		}
		d := p.distance.Load()
		if random.Float64() < d.Loss || d.MTU > 0 && size > d.MTU {
			r.lost.Add(1)
			continue
		}
		select {
		case p.packets <- packet{data[:size], time.Now().Add(d.RoundTrip / 2)}:
		default:
			r.lost.Add(1)
		}
	}
}

func (p *path) deliver(to *os.File) {
	for packet := range p.packets {
		<-time.After(time.Until(packet.due))
		_, _ = to.Write(packet.data) // the device may be closed
	}
}
