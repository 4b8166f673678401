package node

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/featurelevel"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/replication"
	"github.com/fanfold/fanfold/replication/peer"
)

// PeerListener is the name that a node's address for other nodes has in the metadata.
const PeerListener = "PEER"

// PeerOptions says how the nodes of a cluster find each other. With the zero value the node
// is a cluster of its own.
type PeerOptions struct {
	Listener  net.Listener // nil: no other node can reach this one
	Advertise string       // host:port that the other nodes use
	Seeds     []string     // addresses of nodes with which to form a cluster, or through which to join it

	// Dial connects to another node. If it is nil, TCP is used.
	Dial func(ctx context.Context, address string) (net.Conn, error)

	// Identify returns an error if a connection is not that of the node with this id and
	// address. If it is nil, nodes are believed.
	Identify func(nc net.Conn, id int32, address string) error

	// Encryption is for connections through a third node. It is nil unless Listener and Dial encrypt.
	Encryption peer.Encryption
}

// clusterFile remembers to which cluster this node belongs, and where the others are. The
// metadata has that too, but the node needs the addresses to elect the metadata's leader
// together with the others.
const clusterFile = "cluster.json"

// knownCluster is the content of the file. It is JSON so that people can read it.
type knownCluster struct {
	ClusterID string           `json:"cluster.id"`
	Peers     map[int32]string `json:"peers"` // addresses by node id; empty: not known yet
	Copy      *copyOrigin      `json:"copy,omitempty"`
	// Replaced has the former data directories of the nodes, in hexadecimal. A node starts with old metadata, which
	// may lack a replacement, and must not count the vote of such a directory as that of its successor.
	Replaced []string `json:"replaced,omitempty"`
	Sum      string   `json:"crc32c"`
}

func (k knownCluster) checksum() string {
	text := k.ClusterID
	for _, id := range slices.Sorted(maps.Keys(k.Peers)) {
		text += fmt.Sprintf(" %d %s", id, k.Peers[id])
	}
	return fmt.Sprintf("%08x", crc32.Checksum([]byte(text), crc32.MakeTable(crc32.Castagnoli)))
}

func (k knownCluster) equal(o knownCluster) bool {
	return k.ClusterID == o.ClusterID && maps.Equal(k.Peers, o.Peers) && k.Copy.state() == o.Copy.state() && slices.Equal(k.Replaced, o.Replaced)
}

// readCluster reads the file. If there is none, it returns the zero value.
func readCluster(fsys vfs.FS, dir string) (knownCluster, error) {
	path := filepath.Join(dir, clusterFile)
	b, err := vfs.ReadFile(fsys, path, 1<<20)
	if errors.Is(err, fs.ErrNotExist) {
		return knownCluster{}, nil
	}
	if err != nil {
		return knownCluster{}, err
	}
	return parseCluster(path, b)
}

func parseCluster(path string, b []byte) (knownCluster, error) {
	var k knownCluster
	if err := json.Unmarshal(b, &k); err != nil {
		return knownCluster{}, fmt.Errorf("%s is damaged: %w; remove it, and start this node with --seeds", path, err)
	}
	if k.Sum != k.checksum() {
		return knownCluster{}, fmt.Errorf("%s is damaged: its checksum is wrong; remove it, and start this node with --seeds", path)
	}
	return k, nil
}

func (k knownCluster) write(fsys vfs.FS, dir string) error {
	k.Sum = k.checksum()
	b, err := json.MarshalIndent(k, "", "  ")
	if err != nil {
		return err
	}
	return vfs.WriteFileAtomic(fsys, dir, filepath.Join(dir, clusterFile), append(b, '\n'))
}

// startMesh prepares the connections to other nodes, if there is a listener for them.
// Nothing is accepted before mesh.Start.
func (n *Node) startMesh() error {
	known, err := readCluster(n.opts.FS, n.opts.DataDir)
	if known.Copy.state() == copyUnfinished {
		return fmt.Errorf("restoring data directory %s was interrupted: run fanfold cluster restore with it again", n.opts.DataDir)
	}
	if n.opts.Peers.Listener == nil {
		if len(known.Peers) > 1 { // it may still start, if the others are gone and it has recovered
			n.opts.Logger.Warn("this node was in a cluster, and cannot reach the other nodes because peer.listener is not set; start it with the settings that it had there",
				"nodes", slices.Sorted(maps.Keys(known.Peers)))
		}
		return nil
	}
	if err != nil {
		return err
	}
	n.known = known
	if err := n.starts.read(n.opts.FS, n.opts.DataDir); err != nil {
		n.opts.Logger.Warn("the file starts.json is damaged, and a new one begins", "error", err)
	}
	n.incarnation = uint64(n.opts.Now().UnixNano())
	var identify func(net.Conn, peer.Hello) error
	if check := n.opts.Peers.Identify; check != nil {
		identify = func(nc net.Conn, h peer.Hello) error { return check(nc, h.NodeID, h.Address) }
	}
	n.mesh = peer.New(peer.Config{
		Self: n.hello, Admit: n.admit, Claim: n.claim, Identify: identify, Listener: n.opts.Peers.Listener, Dial: n.dialPeer(),
		Relay: true, Encryption: n.opts.Peers.Encryption,
		Up: func(node int32, incarnation uint64) {
			n.raft.PeerUp(node, incarnation)
			n.tellStart(node)
			n.Clock().CompareSoon() // this machine may have been paused, with both of its clocks
		},
		Down:    func(node int32, refused bool) { n.raft.PeerDown(node, refused) },
		Refused: n.refusedBy,
		Logger:  n.opts.Logger, Registerer: n.opts.Registerer,
	})
	n.mesh.Handle(peer.Elect, n.answerElect)
	n.mesh.Handle(peer.Status, n.answerStatus)
	n.mesh.Handle(peer.Room, n.answerRoom)
	n.mesh.Handle(peer.Backlog, n.answerBacklog)
	n.mesh.Handle(peer.Ask, n.answerAsk)
	n.mesh.Handle(peer.Discover, n.answerDiscover)
	n.mesh.Handle(peer.Join, n.answerJoin)
	n.mesh.Handle(peer.Start, n.hearStart)
	n.mesh.Handle(peer.Report, n.answerReport)
	n.mesh.Handle(peer.Probe, answerProbe)
	n.router = replication.NewRouter(n.mesh)
	return nil
}

// Relays returns the nodes that this one reaches only through a third node, each with the id of
// that node.
func (n *Node) Relays() map[int32]int32 {
	if n.mesh == nil {
		return nil
	}
	return n.mesh.Relays()
}

// hello returns what this node tells others about itself.
func (n *Node) hello() peer.Hello {
	return peer.Hello{
		ClusterID: n.ownCluster(), NodeID: n.opts.NodeID, Directory: n.dir.ID, Incarnation: n.incarnation,
		Address: n.opts.Peers.Advertise, Version: n.opts.Version, History: string(n.starts.history().Encode()),
	}
}

// ownCluster returns the cluster of this node, or an empty text if it belongs to none yet.
func (n *Node) ownCluster() string {
	if id := n.machine.Image().ClusterID(); id != "" {
		return id
	}
	n.knownMu.Lock()
	defer n.knownMu.Unlock()
	return n.known.ClusterID
}

// admit refuses a peer that belongs to another cluster, or is not the node that it claims
// to be.
func (n *Node) admit(h peer.Hello) error {
	own, image := n.ownCluster(), n.machine.Image()
	if h.ClusterID != "" && own != "" && h.ClusterID != own {
		return fmt.Errorf("node %d belongs to the cluster %s, and this is node %d of the cluster %s: check the addresses of both, and their --seeds", h.NodeID, h.ClusterID, n.opts.NodeID, own)
	}
	if h.NodeID == n.opts.NodeID && h.Directory != n.dir.ID {
		return fmt.Errorf("both nodes have the id %d: give one of them another --node-id", h.NodeID)
	}
	if gone, ok := image.Removed(h.Directory); ok && !n.stillVotes(gone.ID) || n.wasReplaced(h.Directory) {
		return fmt.Errorf("node %d with this data directory was removed from the cluster: start it with an empty one", h.NodeID)
	}
	if known := image.Node(h.NodeID); known != nil && known.Version == featurelevel.StandIn(h.Version) {
		return fmt.Errorf("node %d was declared gone, and the cluster was upgraded without it: start it with the new release", h.NodeID)
	}
	// A directory learns the cluster's id only when it is registered. So if such a directory is neither the known one nor
	// a removed one, it has replaced the known one, and this node's metadata lags. The peer may be needed to catch up.
	if known := image.Node(h.NodeID); known != nil && known.Directory != h.Directory && h.ClusterID == "" {
		return fmt.Errorf("node id %d belongs to another data directory: start node %d with its own, or choose another --node-id", h.NodeID, h.NodeID)
	}
	return nil
}

// wasReplaced reports whether this node has ever seen a data directory replaced, even if its metadata lags now.
func (n *Node) wasReplaced(directory [16]byte) bool {
	n.knownMu.Lock()
	defer n.knownMu.Unlock()
	return slices.Contains(n.known.Replaced, hex.EncodeToString(directory[:]))
}

// answerWithin is the time limit for requests of peers. They ask on behalf of clients,
// which wait about as long.
const answerWithin = 8 * time.Second

// answer handles a peer's request on a goroutine of its own, with a time limit. err says
// why the request could not be decoded.
func (n *Node) answer(m *peer.Message, err error, within time.Duration, carryOut func(context.Context) ([]byte, error)) {
	m.Release()
	if err != nil {
		m.Refuse(err)
		return
	}
	n.forPeers.Go(func() {
		if n.running.Err() != nil { // Close may have stopped waiting
			m.Refuse(errors.New("the node is stopping"))
			return
		}
		ctx, cancel := context.WithTimeout(n.running, within)
		defer cancel()
		b, err := carryOut(ctx)
		if err != nil {
			m.Refuse(err)
			return
		}
		m.Reply(b)
	})
}

// stillVotes reports whether a node that was removed has a vote on the metadata. It keeps that
// until the others can go on without it, and may even be the only voter. If the id is still
// registered, only a data directory was given up, and that has no vote.
func (n *Node) stillVotes(node int32) bool {
	m := n.started.Load()
	return m != nil && m.Votes(node) && n.machine.Image().Node(node) == nil
}

// setPeers connects to the nodes that the metadata has, and remembers them for the next
// start.
func (n *Node) setPeers() {
	if n.mesh == nil {
		return
	}
	n.remembering.Lock()
	defer n.remembering.Unlock()
	image := n.machine.Image() // read under the lock, so that an older image does not come last
	next := knownCluster{ClusterID: image.ClusterID(), Peers: map[int32]string{}, Copy: n.known.Copy.joined()}
	for _, node := range image.Nodes() {
		next.Peers[node.ID] = "" // of a copy that has not been started yet
		if l, ok := node.Listener(PeerListener); ok {
			next.Peers[node.ID] = net.JoinHostPort(l.Host, strconv.Itoa(int(l.Port)))
		}
		h, told := n.told[node.ID]
		if began := time.Unix(0, int64(h.Incarnation)); told && h.Directory == node.Directory && began.UnixMilli() > node.RegisteredMs {
			next.Peers[node.ID] = h.Address // it was registered before it moved
		} else {
			delete(n.told, node.ID)
		}
	}
	for _, gone := range image.RemovedNodes() {
		if image.Node(gone.ID) != nil { // a node that has left altogether may still vote for a while
			next.Replaced = append(next.Replaced, hex.EncodeToString(gone.Directory[:]))
		}
	}
	n.knownMu.Lock()
	for id, address := range n.known.Peers {
		if image.Node(id) == nil && n.stillVotes(id) {
			next.Peers[id] = address
			time.AfterFunc(votesPause, n.notify)
		}
	}
	n.knownMu.Unlock()
	n.rememberPeers(next)
}

// votesPause is how often to check whether a removed node still votes.
const votesPause = time.Second

// heard notes the address of a node that asks to be registered while nobody leads the
// metadata. Without this, nodes that have all moved would never find each other to elect a
// leader who registers them. Of two processes of a node, the later one counts.
func (n *Node) heard(h peer.Hello) {
	metadata := n.started.Load()
	if metadata == nil || h.ClusterID != n.ownCluster() || h.NodeID == n.opts.NodeID || h.Address == "" || n.admit(h) != nil {
		return
	}
	if leader, _ := metadata.Leader(); leader >= 0 {
		return
	}
	n.remembering.Lock()
	defer n.remembering.Unlock()
	next := knownCluster{ClusterID: h.ClusterID, Peers: maps.Clone(n.known.Peers), Copy: n.known.Copy, Replaced: n.known.Replaced}
	if _, member := next.Peers[h.NodeID]; !member || h.Incarnation < n.told[h.NodeID].Incarnation {
		return
	}
	n.told[h.NodeID], next.Peers[h.NodeID] = h, h.Address
	n.rememberPeers(next)
}

// rememberPeers connects to these nodes from now on. The caller holds remembering.
func (n *Node) rememberPeers(next knownCluster) {
	n.knownMu.Lock()
	for id, address := range next.Peers {
		if address == "" { // the sender has not heard the address yet
			next.Peers[id] = n.known.Peers[id]
		}
	}
	same := n.known.equal(next)
	n.known = next
	n.knownMu.Unlock()
	if !same || n.unwritten {
		err := next.write(n.opts.FS, n.opts.DataDir)
		if n.unwritten = err != nil; n.unwritten {
			n.opts.Logger.Error("the addresses of the cluster's nodes could not be saved", "error", err)
		}
	}
	n.connectPeers(next.Peers)
}

func (n *Node) connectPeers(addresses map[int32]string) {
	others := maps.Clone(addresses)
	delete(others, n.opts.NodeID)
	found := maps.Clone(others)
	maps.DeleteFunc(found, func(_ int32, address string) bool { return address == "" })
	n.mesh.SetPeers(found)
	n.raft.SetPeers(slices.Sorted(maps.Keys(others)))
}

// peerIDs returns the other nodes that this one knows.
func (n *Node) peerIDs() []int32 {
	n.knownMu.Lock()
	defer n.knownMu.Unlock()
	ids := slices.Sorted(maps.Keys(n.known.Peers))
	return slices.DeleteFunc(ids, func(id int32) bool { return id == n.opts.NodeID })
}

// listeners returns this node's addresses in the form that the metadata has.
func (n *Node) listeners() ([]cluster.Listener, error) {
	list := slices.Clone(n.opts.Listeners)
	if n.mesh == nil {
		return list, nil
	}
	host, port, err := net.SplitHostPort(n.opts.Peers.Advertise)
	if err != nil {
		return nil, fmt.Errorf("address for other nodes %q: %w; set --peer-advertise to HOST:PORT", n.opts.Peers.Advertise, err)
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil || host == "" {
		return nil, fmt.Errorf("address for other nodes %q: set --peer-advertise to HOST:PORT", n.opts.Peers.Advertise)
	}
	return append(list, cluster.Listener{Name: PeerListener, Host: host, Port: int32(number)}), nil
}
