//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os/exec"
	"time"

	"github.com/fanfold/fanfold/internal/testing/proctest"
	"github.com/fanfold/fanfold/internal/wait"
)

// system is a server program with its settings.
type system interface {
	name() string  // in results
	title() string // for people
	// install fetches or builds what is needed and returns its version.
	install(ctx context.Context) (version string, err error)
	// prepare is called once before the first start of a node.
	prepare(ctx context.Context, at *place) error
	command(at *place) *exec.Cmd
	protocol
}

// server is a system that runs: one process, or those of a cluster. It is used
// by one goroutine at a time.
type server struct {
	system
	dir     string
	address string // of the first node
	nodes   []*node
	tls     *tls.Config     // of the clients of loads; nil: they use none
	links   *proctest.Links // delay what the nodes send to each other; nil: nothing does
}

// readyWithin is how long a server may take to answer; a JVM that recovers
// 10 GiB needs some.
const readyWithin = 5 * time.Minute

// newServer prepares directories and ports. If it is encrypted, loads use TLS.
func newServer(ctx context.Context, s system, dir string, nodes int, encrypted bool) (*server, error) {
	places, err := newPlaces(dir, nodes)
	if err != nil {
		return nil, err
	}
	one := &server{system: s, dir: dir, address: places[0].address()}
	for _, p := range places {
		one.nodes = append(one.nodes, &node{place: p, system: s})
	}
	if encrypted {
		err = one.encrypt()
	}
	if err == nil {
		err = errors.Join(wait.Each(places, nodes, func(p *place) error { return s.prepare(ctx, p) })...)
	}
	if err != nil {
		return nil, fmt.Errorf("prepare %s: %w", s.name(), err)
	}
	return one, nil
}

// seeds are the addresses of all nodes.
func (s *server) seeds() []string {
	var all []string
	for _, n := range s.nodes {
		all = append(all, n.address())
	}
	return all
}

func (s *server) pids() []int {
	var all []int
	for _, n := range s.nodes {
		all = append(all, n.pid())
	}
	return all
}

// launch starts the processes and does not wait for anything.
func (s *server) launch() error {
	for _, n := range s.nodes {
		if err := n.launch(); err != nil {
			return err
		}
	}
	return nil
}

// start starts the processes and waits until all answer.
func (s *server) start(ctx context.Context) error {
	if err := s.launch(); err != nil {
		return err
	}
	for _, n := range s.nodes {
		if err := s.ready(ctx, n); err != nil {
			return err
		}
	}
	if r, ok := s.system.(*rabbitServer); ok && len(s.nodes) > 1 {
		return r.awaitCluster(ctx, s.nodes[0].place)
	}
	return nil
}

// restart starts one node again and waits until it answers.
func (s *server) restart(ctx context.Context, n *node) error {
	if err := n.launch(); err != nil {
		return err
	}
	return s.ready(ctx, n)
}

// ready waits until a node answers.
func (s *server) ready(ctx context.Context, n *node) error {
	ctx, cancel := context.WithTimeout(ctx, readyWithin)
	defer cancel()
	for {
		err := s.answers(ctx, n.address(), len(s.nodes))
		if err == nil {
			return nil
		}
		select {
		case <-n.gone:
			return fmt.Errorf("%s ended: %v; its output ends:\n%s", s.name(), n.exit, n.tail())
		case <-ctx.Done():
			return fmt.Errorf("%s does not answer: %w; its output ends:\n%s", s.name(), err, n.tail())
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// stop ends the processes: one in an orderly way, those of a cluster as kill -9
// does, since the last two of three may wait for ever for the third.
func (s *server) stop() error {
	if len(s.nodes) == 1 {
		return s.nodes[0].stop()
	}
	return s.kill()
}

// kill ends the processes as kill -9 does.
func (s *server) kill() error {
	var failed error
	for _, n := range s.nodes {
		failed = errors.Join(failed, n.kill())
	}
	return failed
}

// tail is the end of what the processes printed.
func (s *server) tail() []byte {
	var all []byte
	for _, n := range s.nodes {
		all = append(all, n.tail()...)
	}
	return all
}
