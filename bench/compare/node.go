//go:build linux

package main

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// place is where one node of a system runs.
type place struct {
	number   int // from 1, which is also the node's id
	dir      string
	port     int      // of its clients
	inner    int      // of what nodes have among themselves
	mapper   int      // of what says where nodes are, if the system has that
	tlsPort  int      // of clients with TLS; 0: there is none
	amqpPort int      // of clients of AMQP; 0: there is none
	sqsPort  int      // of clients of SQS; 0: there is none
	all      []*place // of the cluster, this one included

	// Of Fanfold alone.
	proxy     string // where the other nodes reach it; empty: at its inner address
	httpPort  int
	openFiles int // how many the process may open; 0: as many as this one
}

func (p *place) data() string         { return filepath.Join(p.dir, "data") }
func (p *place) address() string      { return local(p.port) }
func (p *place) innerAddress() string { return local(p.inner) }

func local(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

// newPlaces makes directories and finds ports for so many nodes.
func newPlaces(dir string, nodes int) ([]*place, error) {
	all := make([]*place, nodes)
	for i := range all {
		p := &place{number: i + 1, dir: dir, all: all}
		if nodes > 1 {
			p.dir = filepath.Join(dir, strconv.Itoa(p.number))
		}
		var err1, err2, err3, err4 error
		p.port, err1 = freePort()
		p.inner, err2 = freePort()
		p.mapper, err3 = freePort()
		p.httpPort, err4 = freePort()
		if err := errors.Join(err1, err2, err3, err4, os.MkdirAll(p.dir, 0o755)); err != nil {
			return nil, err
		}
		all[i] = p
	}
	return all, nil
}

// node is one process of a system.
type node struct {
	*place
	system system

	syncDelay time.Duration // see conditions

	cmd    *exec.Cmd
	gone   chan struct{} // closed when the process has ended, by exit
	exit   error
	beside *exec.Cmd // a process that the system needs beside its first node; nil: none, or it does not run
}

// accompanied is a system whose nodes need another process beside them.
type accompanied interface {
	beside(at *place) *exec.Cmd
}

// launch starts the process and does not wait for anything.
func (n *node) launch() error {
	log, err := os.OpenFile(filepath.Join(n.dir, "server.out"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	if s, ok := n.system.(accompanied); ok && n.number == 1 && n.beside == nil {
		beside := s.beside(n.place)
		if err := beside.Start(); err != nil {
			return fmt.Errorf("start what %s needs: %w", n.system.name(), err)
		}
		n.beside = beside
	}
	n.cmd = n.system.command(n.place)
	if n.syncDelay > 0 {
		n.cmd = withSlowSyncs(n.cmd, n.syncDelay)
	}
	n.cmd.Stdout, n.cmd.Stderr = log, log
	if err := n.cmd.Start(); err != nil {
		n.cmd = nil
		return fmt.Errorf("start %s: %w", n.system.name(), err)
	}
	gone := make(chan struct{})
	n.gone = gone
	go func(cmd *exec.Cmd) {
		n.exit = cmd.Wait()
		close(gone)
	}(n.cmd)
	return nil
}

func (n *node) pid() int { return n.cmd.Process.Pid }

// running tells whether the process was started and has not ended.
func (n *node) running() bool {
	if n.cmd == nil {
		return false
	}
	select {
	case <-n.gone:
		return false
	default:
		return true
	}
}

// leave ends the process beside the node.
func (n *node) leave() {
	if n.beside != nil {
		_ = n.beside.Process.Kill()
		_ = n.beside.Wait() // it says that it was killed
		n.beside = nil
	}
}

// stop ends the process in an orderly way.
func (n *node) stop() error {
	defer n.leave()
	if !n.running() {
		return nil
	}
	if err := n.signal(syscall.SIGTERM); err != nil {
		return err
	}
	select {
	case <-n.gone:
		return nil
	case <-time.After(time.Minute):
		return errors.Join(fmt.Errorf("%s did not stop within a minute", n.system.name()), n.kill())
	}
}

// kill ends the process as kill -9 does.
func (n *node) kill() error {
	defer n.leave()
	if !n.running() {
		return nil
	}
	err := n.signal(syscall.SIGKILL)
	<-n.gone
	return err
}

func (n *node) signal(s syscall.Signal) error { return n.cmd.Process.Signal(s) }

// tail is the end of what the process printed.
func (n *node) tail() []byte {
	out, err := os.ReadFile(filepath.Join(n.dir, "server.out"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return []byte(err.Error())
	}
	lines := bytes.Split(bytes.TrimSpace(out), []byte{'\n'})
	return bytes.Join(lines[max(0, len(lines)-25):], []byte{'\n'})
}

func freePort() (int, error) {
	address, err := proctest.FreeAddress()
	if err != nil {
		return 0, err
	}
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(port)
}
