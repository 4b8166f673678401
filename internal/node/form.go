package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/advertised"
	"github.com/fanfold/fanfold/internal/errno"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication"
	"github.com/fanfold/fanfold/replication/peer"
)

// How a cluster forms. Each node asks all of its seeds who they are, again and again, until
// one of these is true:
//
//   - One of them belongs to a cluster. The node joins it through that one.
//   - All of them answer, belong to no cluster, and have found the same nodes at their own
//     seeds. The one with the lowest id founds the cluster, and the others then join it.
//     Nobody founds a cluster while a node is missing or sees other seeds, because two
//     clusters that grew side by side could never become one.
//
// A node without seeds founds a cluster of its own. A node that has joined once remembers
// that (cluster.json). It never founds a cluster, even if it has lost everything else.
const (
	discoverTimeout = time.Second
	discoverPause   = 200 * time.Millisecond
	formingNews     = 5 * time.Second // time between two lines in the log that say what is waited for
	foundersWithin  = 5 * time.Second // how long a node of a new cluster waits for the others before it serves
	mostFormBytes   = 1 << 20
)

// discovery is what a node tells another one that looks for its cluster. It is JSON,
// because it is small and later releases add to it.
type discovery struct {
	ClusterID string           `json:"cluster.id,omitempty"` // empty: it belongs to none yet
	NodeID    int32            `json:"node.id"`
	Directory string           `json:"directory"`       // hexadecimal
	Seeds     []int32          `json:"seeds,omitempty"` // nodes at its own seeds, in ascending order; empty: not all have answered
	Peers     map[int32]string `json:"peers,omitempty"` // addresses of all nodes of its cluster

	// ConfirmsLevel is the highest feature level that the process supports, once it has recorded its hold, if any.
	// Before that, and from Fanfold 0.5, it is 0.
	ConfirmsLevel uint16 `json:"confirms.level,omitempty"`

	// Refusal says why the node may not join. Final says that trying again does not help.
	Refusal string `json:"refusal,omitempty"`
	Final   bool   `json:"final,omitempty"`
}

// joinRequest asks to be registered in a cluster.
type joinRequest struct {
	Register []byte `json:"register"` // an encoded cluster.RegisterNode

	// Blank says that the node has no metadata. It may have had some once, so it must not
	// vote as if it remembered.
	Blank bool `json:"blank"`
}

func decodeForm[T any](b []byte) (v T, err error) {
	if len(b) > mostFormBytes {
		return v, fmt.Errorf("message of %d bytes about forming a cluster", len(b))
	}
	if err := json.Unmarshal(b, &v); err != nil {
		return v, fmt.Errorf("message about forming a cluster: %w", err)
	}
	return v, nil
}

// finalError is an error after which the node stops looking for its cluster.
type finalError struct {
	text      string
	clusterID string // the cluster that refuses this node; empty: none does
}

func (e finalError) Error() string { return e.text }

// form brings this node into a cluster, unless it belongs to one already. found says that
// the node begins a new one.
func (n *Node) form(ctx context.Context, metadataDir string) (found bool, err error) {
	has, err := replication.HasMetadata(n.opts.FS, metadataDir)
	if err != nil || has {
		return false, err
	}
	f := &forming{node: n, seeds: n.addresses()}
	if id := n.ownCluster(); id != "" {
		n.opts.Logger.Warn("this node has lost the cluster's metadata, and asks the others for it", "cluster", id)
	} else if len(f.seeds) == 0 {
		return true, nil
	}
	for {
		done, found, err := f.look(ctx)
		if done || err != nil {
			return found, err
		}
		if !wait.For(ctx, discoverPause) {
			return false, fmt.Errorf("form a cluster: %w (%s)", ctx.Err(), f.waits)
		}
	}
}

// awaitFounders waits until the nodes with which this one has just formed a cluster have joined it. They
// follow within moments, and the first clients should find the whole cluster.
func (n *Node) awaitFounders(ctx context.Context) {
	ids := n.seen.Load()
	if ids == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, foundersWithin)
	defer cancel()
	isMissing := func(id int32) bool { return n.Image().Node(id) == nil || !n.Alive(id) }
	for slices.ContainsFunc(*ids, isMissing) {
		if !wait.For(ctx, discoverPause/10) {
			return // the node can serve without them
		}
	}
}

// forming is a node's search for its cluster.
type forming struct {
	node  *Node
	seeds []string
	waits string // what is waited for
	told  time.Time
}

// seedAnswer is the result of asking one seed.
type seedAnswer struct {
	address string
	discovery
	self  bool
	rival bool // another process uses a copy of this node's data directory; err has the details
	err   error
}

// look asks all seeds once.
func (f *forming) look(ctx context.Context) (done, found bool, err error) {
	answers := f.node.discover(ctx, f.seeds, "")
	if ctx.Err() != nil && f.waits != "" {
		return false, false, nil // answers that were cut off say less than what is known
	}
	if joined, err := f.join(ctx, answers); joined || err != nil {
		return joined, false, err
	}
	ids, waits := f.agree(answers)
	if f.node.ownCluster() == "" {
		f.node.seen.Store(&ids)
	}
	if waits == "" {
		if f.node.ownCluster() != "" {
			waits = "none of the nodes asked is of cluster " + f.node.ownCluster()
		} else if ids[0] == f.node.opts.NodeID {
			f.node.opts.Logger.Info("this node founds the cluster", "nodes", ids)
			return true, true, nil
		} else {
			waits = fmt.Sprintf("node %d is about to found the cluster", ids[0])
		}
	}
	f.say(waits)
	return false, false, nil
}

// say logs what the node waits for, now and then.
func (f *forming) say(waits string) {
	if expired := f.node.ownCertificateExpired(); expired != nil {
		waits = expired.Error()
	}
	if tell := f.node.opts.Waits; tell != nil && waits != f.waits {
		tell("waiting for the cluster to form: " + waits)
	}
	if waits == f.waits && time.Since(f.told) < formingNews {
		return
	}
	f.waits, f.told = waits, time.Now()
	f.node.opts.Logger.Warn("waiting for the cluster to form", "cause", waits)
}

// discover asks several addresses at the same time who is there. former is the address that
// this node itself had before, and gets more time to answer.
func (n *Node) discover(ctx context.Context, addresses []string, former string) []seedAnswer {
	answers := make([]seedAnswer, len(addresses))
	var wg sync.WaitGroup
	for i, address := range addresses {
		wg.Go(func() {
			timeout := discoverTimeout
			if address == former {
				timeout = formerPatience
			}
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			a := &answers[i]
			a.address = address
			own := n.hello()
			h, b, err := n.mesh.CallAddress(ctx, address, peer.Frame{Kind: peer.Discover})
			switch {
			case errors.Is(err, peer.ErrSelf):
				a.self, a.discovery = true, n.discovery()
			case isRival(own, h):
				a.rival, a.err = true, rivalError(own, address)
			case errors.Is(err, io.EOF), errno.Is(err, syscall.ECONNRESET):
				a.err = fmt.Errorf("%w; is that where a node listens for others, its --peer-listen?", err)
			case err != nil:
				a.err = err
			default:
				a.discovery, a.err = decodeForm[discovery](b)
			}
		})
	}
	wg.Wait()
	return answers
}

// join joins the cluster of a seed, if one belongs to a cluster.
func (f *forming) join(ctx context.Context, answers []seedAnswer) (joined bool, err error) {
	if err := f.oneCluster(answers); err != nil {
		return false, err
	}
	for _, a := range answers {
		if a.err != nil || a.self || a.ClusterID == "" || f.formerly(a) {
			continue
		}
		err := f.node.joinThrough(ctx, a.address, true)
		if final := (finalError{}); errors.As(err, &final) {
			return false, err
		}
		if err == nil {
			return true, nil
		}
		f.say(fmt.Sprintf("joining through %s: %v", a.address, err))
	}
	return false, nil
}

// oneCluster returns an error if the seeds belong to another cluster than this node, or to
// several.
func (f *forming) oneCluster(answers []seedAnswer) error {
	own, first := f.node.ownCluster(), ""
	for _, a := range answers {
		if a.err != nil || a.self || a.ClusterID == "" || f.formerly(a) {
			continue
		}
		if own != "" && a.ClusterID != own {
			return fmt.Errorf("the node at %s belongs to the cluster %s, and this data directory to %s: check --seeds, or start with an empty directory", a.address, a.ClusterID, own)
		}
		if first != "" && a.ClusterID != first {
			return fmt.Errorf("the seeds belong to different clusters, %s and %s (at %s): name seeds of one cluster only", first, a.ClusterID, a.address)
		}
		first = a.ClusterID
	}
	return nil
}

// formerly reports whether another cluster is now at an address where a node of this one
// was. That address was remembered and is not a seed's.
func (f *forming) formerly(a seedAnswer) bool {
	own := f.node.ownCluster()
	return own != "" && a.ClusterID != own && !slices.Contains(f.node.opts.Peers.Seeds, a.address)
}

// checkSeeds refuses to start if this node is a cluster of its own and its seeds belong to
// another one. Clients of one cluster would miss what is in the other. A node that knows
// other nodes no longer needs its seeds.
func (n *Node) checkSeeds(ctx context.Context) error {
	if n.mesh == nil || len(n.opts.Peers.Seeds) == 0 || len(n.machine.Image().Nodes()) > 1 {
		return nil
	}
	f := &forming{node: n, seeds: n.opts.Peers.Seeds}
	return f.oneCluster(n.discover(ctx, f.seeds, ""))
}

// agree returns the ids of the nodes at all seeds. waits says what is missing before they
// can found a cluster, and is empty if nothing is.
func (f *forming) agree(answers []seedAnswer) (ids []int32, waits string) {
	var missing []string
	byID := map[int32]string{}
	self := false
	for _, a := range answers {
		if a.err != nil {
			missing = append(missing, fmt.Sprintf("%s (%v)", a.address, a.err))
			continue
		}
		self = self || a.self
		if dir, twice := byID[a.NodeID]; twice && dir != a.Directory {
			return nil, fmt.Sprintf("two nodes have the id %d, one of them at %s: give each an id of its own with --node-id", a.NodeID, a.address)
		}
		byID[a.NodeID] = a.Directory
	}
	if len(missing) > 0 {
		return nil, "seeds are not responding: " + strings.Join(missing, "; ")
	}
	ids = slices.Sorted(maps.Keys(byID))
	if !self {
		return ids, "this node is none of its seeds, and they have no cluster yet"
	}
	for _, a := range answers {
		if !a.self && len(a.Seeds) == 0 {
			return ids, fmt.Sprintf("node %d at %s has not heard from all of its seeds yet", a.NodeID, a.address)
		}
		if !a.self && !slices.Equal(a.Seeds, ids) {
			return ids, fmt.Sprintf("node %d at %s has found the nodes %v at its seeds, this one %v: give all the same --seeds", a.NodeID, a.address, a.Seeds, ids)
		}
	}
	return ids, ""
}

// discovery returns what this node tells others about itself.
func (n *Node) discovery() discovery {
	d := discovery{ClusterID: n.ownCluster(), NodeID: n.opts.NodeID, Directory: n.dir.IDHex, ConfirmsLevel: uint16(n.confirmsLevel.Load())}
	n.knownMu.Lock()
	d.Peers = maps.Clone(n.known.Peers)
	n.knownMu.Unlock()
	if ids := n.seen.Load(); ids != nil {
		d.Seeds = *ids
	}
	return d
}

// joinThrough asks another node to register this one, and gets the addresses of the
// cluster's nodes from it. A finalError says that this node may not join.
func (n *Node) joinThrough(ctx context.Context, address string, blank bool) error {
	cmd, err := n.registration()
	if err != nil {
		return finalError{text: err.Error()}
	}
	b, err := json.Marshal(joinRequest{Register: cluster.Encode(cmd), Blank: blank})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	_, b, err = n.mesh.CallAddress(ctx, address, peer.Frame{Kind: peer.Join, Head: b})
	if err != nil {
		return err
	}
	d, err := decodeForm[discovery](b)
	switch {
	case err != nil:
		return err
	case d.Refusal != "" && d.Final:
		return finalError{text: fmt.Sprintf("the cluster does not take this node: %s", d.Refusal), clusterID: d.ClusterID}
	case d.Refusal != "":
		return errors.New(d.Refusal)
	}
	n.remembering.Lock()
	defer n.remembering.Unlock()
	n.rememberPeers(knownCluster{ClusterID: d.ClusterID, Peers: d.Peers, Copy: n.known.Copy.joined(), Replaced: n.known.Replaced})
	return nil
}

// answerDiscover tells a node who this one is, and whether another process is known as that
// node.
func (n *Node) answerDiscover(m *peer.Message) {
	m.Release()
	d := n.discovery()
	if err := n.outdated(m.From); err != nil && m.From.ClusterID == d.ClusterID {
		d.Refusal, d.Final = err.Error(), true
	}
	b, err := json.Marshal(d)
	if err != nil {
		m.Refuse(err)
		return
	}
	m.Reply(b)
}

// answerJoin registers a node in the cluster, whichever node leads the metadata.
func (n *Node) answerJoin(m *peer.Message) {
	req, err := decodeForm[joinRequest](m.Payload)
	from := m.From
	n.answer(m, err, proposeTimeout, func(ctx context.Context) ([]byte, error) {
		d := n.discovery()
		if err := n.takeIn(ctx, from, req); err != nil {
			d.Refusal, d.Final = err.Error(), isFinal(err)
		} else {
			d = n.discovery()
		}
		return json.Marshal(d)
	})
}

// takeIn registers a node that asks for it.
func (n *Node) takeIn(ctx context.Context, from peer.Hello, req joinRequest) error {
	metadata := n.started.Load()
	own := n.ownCluster()
	if own == "" || metadata == nil {
		return errors.New("this node belongs to no cluster yet")
	}
	if from.ClusterID != "" && from.ClusterID != own {
		return finalError{text: fmt.Sprintf("it is of the cluster %s, this is %s", from.ClusterID, own)}
	}
	decoded, err := cluster.Decode(req.Register)
	if err != nil {
		return finalError{text: err.Error()}
	}
	cmd, ok := decoded.(*cluster.RegisterNode)
	if !ok || cmd.Node.ID != from.NodeID || cmd.Node.Directory != from.Directory {
		return finalError{text: "the request to join is not about the node that sent it"}
	}
	if err := errors.Join(n.outdated(from), n.rivalOf(ctx, from)); err != nil {
		return finalError{text: err.Error()}
	}
	n.heard(from)
	if err := metadata.AwaitLeader(ctx); err != nil {
		return err
	}
	if err := n.machine.Image().Validate(cmd); err != nil {
		return err
	}
	if req.Blank {
		if err := checkListeners(&cmd.Node, n.machine.Image().Nodes()); err != nil {
			return err
		}
		// The node no longer knows what it promised with its votes.
		if err := metadata.Forget(ctx, cmd.Node.ID); err != nil {
			return err
		}
	}
	_, err = n.Propose(ctx, cmd)
	if err == nil {
		n.setPeers()
	}
	return err
}

// checkListeners refuses a joining node that has no client listener in common with any other node. It would lead
// partitions that no client can reach. That happens if an empty node starts with --secure=new in an unsecured cluster.
func checkListeners(joining *cluster.Node, nodes []*cluster.Node) error {
	own := clientListeners(joining)
	var others []string
	for _, other := range nodes {
		if other.ID == joining.ID {
			continue
		}
		names := clientListeners(other)
		if len(names) == 0 || slices.ContainsFunc(names, func(name string) bool { return slices.Contains(own, name) }) {
			return nil
		}
		others = names
	}
	if len(own) == 0 || len(others) == 0 {
		return nil
	}
	return finalError{text: fmt.Sprintf("its listeners are %s, but the other nodes have %s, so their clients could not reach it; "+
		"give all nodes the same listener names, and if the cluster began unsecured, empty this node's data directory and start it without --secure and --admin-password-file",
		strings.Join(own, ", "), strings.Join(others, ", "))}
}

// clientListeners returns the names of a node's listeners for clients.
func clientListeners(n *cluster.Node) (names []string) {
	for _, l := range n.Listeners {
		if name, named := advertised.Listener(l.Name); named {
			names = append(names, name)
		}
	}
	return names
}

// isFinal reports whether the cluster will refuse that node the next time too.
func isFinal(err error) bool {
	if final := (finalError{}); errors.As(err, &final) {
		return true
	}
	var refused *protocol.Error
	return errors.As(err, &refused) && !errors.Is(err, kerr.NotController) && !errors.Is(err, kerr.KafkaStorageError) && !errors.Is(err, kerr.BrokerNotAvailable)
}
