package replication

import (
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/fanfold/fanfold/replication/internal/codec"
	"github.com/fanfold/fanfold/replication/peer"
)

// Leaders push entries, so a node cannot hold them back as it does the segments that it fetches. Instead, each leader's
// node asks it for a part of its limit. The request is 1 uint8 if the copies are urgent, and the answer is the number of
// bytes as uint64.

const (
	// maxAllowance is what a node without a limit grants for one request.
	maxAllowance = 64 << 20

	// blindAllowance is assumed if a node does not answer.
	blindAllowance = 8 << 20
)

// allowance limits the entries that this node copies to another one, by the limits of both.
type allowance struct {
	send *throttle
	ask  func(urgent bool, granted func(bytes int64)) // it does not block

	mu struct {
		sync.Mutex
		urgent, other grant // they are kept apart, so that the receiver can prefer the urgent copies
	}
}

// grant is what the other node has granted, and this one has not used yet.
type grant struct {
	bytes  int64
	asking bool
	asked  time.Time
}

func (a *allowance) take(n int64, urgent bool) int64 {
	g := &a.mu.other
	if urgent {
		g = &a.mu.urgent
	}
	a.mu.Lock()
	taken := a.send.take(min(n, g.bytes), urgent)
	g.bytes -= taken
	// One request serves all waiting replicas, however many there are.
	ask := g.bytes == 0 && !g.asking && time.Since(g.asked) >= pacePause/2
	if ask {
		g.asking = true
		g.asked = time.Now()
	}
	a.mu.Unlock()
	if ask {
		a.ask(urgent, func(bytes int64) {
			a.mu.Lock()
			defer a.mu.Unlock()
			g.bytes += bytes
			g.asking = false
		})
	}
	return taken
}

// limitsTo returns the limiter for entries that are copied to a node.
func (in *installs) limitsTo(node int32) limiter {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.mu.allowances[node] == nil {
		ask := func(urgent bool, granted func(int64)) { in.askAllowance(node, urgent, granted) }
		in.mu.allowances[node] = &allowance{send: in.send, ask: ask}
	}
	return in.mu.allowances[node]
}

func (in *installs) askAllowance(node int32, urgent bool, granted func(bytes int64)) {
	request := peer.Frame{Kind: peer.Allowance, Head: []byte{0}}
	if urgent {
		request.Head[0] = 1
	}
	in.node.cfg.Router.mesh.Request(node, peer.Urgent, request, func(answer []byte, err error) {
		r := codec.NewReader(answer)
		bytes := int64(r.Uint64() & math.MaxInt64)
		if err != nil || r.End() != nil { // an older node refuses the request, and one that is down gets no entries anyway
			bytes = blindAllowance
		}
		granted(min(bytes, maxAllowance))
	})
}

func (in *installs) serveAllowance(m *peer.Message) error {
	r := codec.NewReader(m.Payload)
	urgent := r.Uint8() != 0
	if err := r.End(); err != nil {
		return fmt.Errorf("allowance request: %w", err)
	}
	m.Reply(codec.AppendUint64s(nil, uint64(in.receive.take(maxAllowance, urgent))))
	return nil
}
