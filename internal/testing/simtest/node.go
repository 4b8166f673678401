package simtest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/fanfold/fanfold/broker"
	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/peertls"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/simnet"
)

// Node is a machine: a host on the network, a disk, and perhaps a running process. Only one
// goroutine may call Start, Stop, Kill and the like.
type Node struct {
	ID int32

	cluster *Cluster
	host    *simnet.Host
	disk    *Disk

	mu struct {
		sync.Mutex
		process *process // nil: none runs
	}
}

// process is one process of a node.
type process struct {
	node   *Node
	cancel context.CancelFunc
	opened chan struct{} // closed when local or err is set
	server *broker.Server
	local  *node.Node
	err    error
}

func (n *Node) current() *process {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.process
}

func (n *Node) setProcess(p *process) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.process = p
}

// Running reports whether there is a process, even if it is not open yet.
func (n *Node) Running() bool { return n.current() != nil }

// Local returns the node itself, or nil while it is not open.
func (n *Node) Local() *node.Node {
	p := n.current()
	if p == nil {
		return nil
	}
	select {
	case <-p.opened:
		return p.local
	default:
		return nil
	}
}

// Ended reports whether the process could not open the node, and has ended.
func (n *Node) Ended() bool { return n.Failure() != nil }

// Failure returns why the node could not be opened, or nil.
func (n *Node) Failure() error {
	p := n.current()
	if p == nil {
		return nil
	}
	select {
	case <-p.opened:
		return p.err
	default:
		return nil
	}
}

// Start starts a process. It does not wait until the process serves.
func (n *Node) Start() error {
	n.host.Start()
	kafka, err := n.host.Listen(KafkaPort)
	if err != nil {
		return fmt.Errorf("start node %d: %w", n.ID, err)
	}
	peers, err := n.peers()
	if err != nil {
		return errors.Join(fmt.Errorf("start node %d: %w", n.ID, err), kafka.Close())
	}
	logger := slog.New(slog.DiscardHandler)
	if t := n.cluster.cfg.Trace; t != nil {
		logger = slog.New(t.Handler(fmt.Sprintf("node %d", n.ID)))
	}
	server, err := broker.Listen(context.Background(), broker.Config{
		Listeners:    []broker.ListenerConfig{{Listener: kafka}},
		MaxOpenFiles: -1,
		DrainTimeout: time.Second,
		Logger:       logger,
	})
	if err != nil {
		return errors.Join(fmt.Errorf("start node %d: %w", n.ID, err), kafka.Close())
	}
	fs := n.disk.open()
	if wrap := n.cluster.cfg.FS; wrap != nil {
		fs = wrap(n.ID, fs)
	}
	ctx, cancel := context.WithCancel(context.Background())
	p := &process{node: n, cancel: cancel, opened: make(chan struct{}), server: server}
	n.setProcess(p)
	n.cluster.trace("node %d starts", n.ID)
	go p.open(ctx, node.Options{
		DataDir: "/data", NodeID: n.ID, Version: "simulated", Static: n.cluster.static(),
		Rack:      rackOf(n.ID),
		Listeners: []cluster.Listener{{Name: broker.DefaultListener, Host: n.host.IP(), Port: KafkaPort}},
		Peers:     peers,
		FS:        fs, Now: n.host.Now, Logger: logger,
	})
	return nil
}

func rackOf(node int32) string { return fmt.Sprintf("rack-%d", node%3) }

// peers returns the options with which the node finds the others. They are empty in a
// cluster of one.
func (n *Node) peers() (node.PeerOptions, error) {
	if n.cluster.cfg.Nodes == 1 {
		return node.PeerOptions{}, nil
	}
	l, err := n.host.Listen(PeerPort)
	if err != nil {
		return node.PeerOptions{}, err
	}
	options := node.PeerOptions{
		Listener: l, Advertise: n.peerAddress(), Seeds: n.cluster.seeds(),
		Dial: n.host.Dial,
	}
	if n.cluster.cfg.Secrets == "" {
		return options, nil
	}
	identity, err := n.identity()
	if err != nil {
		return node.PeerOptions{}, errors.Join(err, l.Close())
	}
	options.Listener, options.Dial, options.Identify = identity.Listen(l), identity.Dial(n.host.Dial), identity.Check
	return options, nil
}

// identity returns the node's certificate. It is made at its first start.
func (n *Node) identity() (*peertls.Identity, error) {
	authority, _, err := peertls.OpenAuthority(n.cluster.cfg.Secrets)
	if err != nil {
		return nil, err
	}
	files, err := authority.Node(n.ID, 365*24*time.Hour, false)
	if err != nil {
		return nil, err
	}
	return peertls.Load(files, true, slog.New(slog.DiscardHandler))
}

func (n *Node) peerAddress() string { return net.JoinHostPort(n.host.IP(), peerPort) }

// open opens the node and lets the server answer for it.
func (p *process) open(ctx context.Context, opts node.Options) {
	defer close(p.opened)
	if p.err = opts.FS.MkdirAll(opts.DataDir); p.err != nil {
		return
	}
	if p.local, p.err = node.Open(ctx, opts); p.err != nil {
		p.local = nil
		return
	}
	c := p.node.cluster
	served := &Served{p.local, &c.clocks, p.node.ID}
	switch {
	case c.cfg.Serve != nil:
		p.server.Serve(c.cfg.Serve(p.local))
	case c.cfg.ServeQueues != nil:
		p.server.Serve(c.cfg.ServeQueues(served))
	default:
		p.server.Serve(served)
	}
}

// Stop ends the process like SIGTERM.
func (n *Node) Stop() error {
	p := n.current()
	if p == nil {
		return nil
	}
	n.cluster.trace("node %d stops", n.ID)
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	if local := n.Local(); local != nil {
		if err := local.Resign(ctx); err != nil {
			n.cluster.trace("node %d has not handed over everything: %v", n.ID, err)
		}
	}
	err := p.end(ctx)
	n.host.Stop(false)
	n.setProcess(nil)
	n.cluster.trace("node %d has stopped: %v", n.ID, err)
	if err != nil {
		return fmt.Errorf("stop node %d: %w", n.ID, err)
	}
	return nil
}

// Kill ends the process at once. With power, the machine is off too: others hear nothing,
// and their connections are not reset. mode says which unsynced changes are found
// afterwards.
func (n *Node) Kill(mode crashfs.CrashMode, power bool) {
	p := n.current()
	if p == nil {
		return
	}
	n.cluster.trace("node %d is killed: %v, power %v", n.ID, mode, power)
	n.host.Stop(power)
	n.disk.crash(mode)
	n.reap(p)
}

// reap closes the objects of a process that was killed or has ended by itself. Nothing of
// it reaches the network or the disk any more.
func (n *Node) reap(p *process) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = p.end(ctx) // it has no files any more
	n.setProcess(nil)
}

// bury removes the rest of a process that has ended by itself.
func (n *Node) bury() {
	n.cluster.trace("node %d ended by itself: %v", n.ID, n.Failure())
	n.host.Stop(false)
	n.reap(n.current())
}

// end closes the server and the node.
func (p *process) end(ctx context.Context) error {
	p.cancel()
	<-p.opened
	err := p.server.Close(ctx)
	if p.local != nil {
		err = errors.Join(err, p.local.Close())
	}
	return err
}
