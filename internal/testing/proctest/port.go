package proctest

import (
	"errors"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
)

// The ports from which FreeAddress chooses. They are below the ones that systems use for
// outgoing connections. If a client often connects to one of those while nobody listens
// there, it will one day connect to itself, and the port is taken.
const lowestPort, highestPort = 20_000, 31_999

// portsAtOnce is how many ports a process reserves for itself.
const portsAtOnce = 100

// ports has the ports that this process has reserved. Other processes notice, because the
// first port of each group is taken.
var ports struct {
	sync.Mutex
	next, end int
	held      []net.Listener // listeners at the first ports, open as long as the process lives
}

// FreeAddress returns a loopback address with a port at which nobody listens. It is not
// given out again. So a process that is killed and started again can keep it.
func FreeAddress() (string, error) {
	ports.Lock()
	defer ports.Unlock()
	var errs error
	for range 1000 {
		if ports.next == ports.end {
			first := lowestPort + portsAtOnce*rand.IntN((highestPort-lowestPort+1)/portsAtOnce)
			listener, err := net.Listen("tcp", loopback(first))
			if err != nil {
				errs = err
				continue
			}
			ports.held = append(ports.held, listener)
			ports.next, ports.end = first+1, first+portsAtOnce
		}
		address := loopback(ports.next)
		ports.next++
		listener, err := net.Listen("tcp", address)
		if err == nil {
			return address, listener.Close()
		}
		errs = err
	}
	return "", errors.Join(errors.New("no port is free"), errs)
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
