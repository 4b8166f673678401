package simtest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/wait"
)

// Sickness is a fault that makes a node useless while its process keeps running.
type Sickness struct {
	Name  string
	Cause string // what the status must say about the node
	begin func(*Cluster, *Node)
}

// Sicknesses are the faults for which docs/operation/reliability.md promises that work continues.
var Sicknesses = []Sickness{
	{"lasting disk hang", "its disk does not respond", func(_ *Cluster, n *Node) { n.disk.Hang() }},
	{"lasting disk errors", "its disk cannot be written", func(_ *Cluster, n *Node) { n.disk.Fail(1) }},
	{"failed metadata store", "its metadata store cannot be written", func(_ *Cluster, n *Node) { n.disk.FailMetadata(syscall.EIO) }},
	{"lasting isolation", "it cannot reach a majority", (*Cluster).isolate},
}

const (
	// continuesWithin is the promised time from a sickness until all work continues.
	continuesWithin = 15 * time.Second
	// sickAfter is when the node has gone out of service. Progress counts only from then on, because work that
	// succeeds earlier may still be interrupted.
	sickAfter = 8 * time.Second
)

// isolate blocks the links between a node and the others. Clients still reach it.
func (c *Cluster) isolate(n *Node) {
	for _, other := range c.nodes {
		if other != n {
			c.Net.Block(n.host, other.host)
			c.Net.Block(other.host, n.host)
		}
	}
}

// sickFaultKinds has the sicknesses as random faults, which last until the end of the phase. Runs get them only by name.
func sickFaultKinds() (kinds []faultKind) {
	for _, s := range Sicknesses {
		kinds = append(kinds, faultKind{s.Name, 3, 3, func(f *faults, _ time.Duration) bool {
			n := f.node(true)
			if n == nil || f.sick {
				return false
			}
			f.sick = true
			f.cluster.trace("node %d has a %s", n.ID, s.Name)
			s.begin(f.cluster, n)
			return true
		}})
	}
	return kinds
}

// outlive makes a node sick for the rest of its process, and checks that the clients continue and that the
// operator is told. It ends with a power loss of that node, so the disk never completes what it had begun.
func (s Sickness) outlive(ctx context.Context, w *workload, n *Node, lasts time.Duration) error {
	c := w.cluster
	if err := w.goesOn(ctx); err != nil {
		return err
	}
	c.trace("node %d has a %s", n.ID, s.Name)
	s.begin(c, n)
	defer n.Kill(crashfs.DropAll, true)
	began := time.Now()
	if err := w.changeMetadata(ctx); err != nil {
		return err
	}
	wait.For(ctx, sickAfter-time.Since(began))
	if err := w.goesOnFor(ctx, continuesWithin-time.Since(began)); err != nil {
		return fmt.Errorf("%v after the %s began: %w", continuesWithin, s.Name, err)
	}
	if err := s.checkReports(ctx, c, n); err != nil || lasts == 0 {
		return err
	}
	wait.For(ctx, lasts-time.Since(began))
	return errors.Join(w.changeMetadata(ctx), w.goesOn(ctx), s.checkReports(ctx, c, n))
}

// changeMetadata makes every node write to its metadata store.
func (w *workload) changeMetadata(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, continuesWithin)
	defer cancel()
	client := w.newClient()
	defer client.Close()
	return client.CreateTopic(ctx, fmt.Sprint("new-", client.Number), 1, 3, nil)
}

// checkReports checks readiness, and what the command line says when it is pointed at each node.
func (s Sickness) checkReports(ctx context.Context, c *Cluster, sick *Node) error {
	for _, n := range c.nodes {
		if err := n.Local().Ready(); (err != nil) != (n == sick) {
			return fmt.Errorf("node %d is sick, and the readiness of node %d is: %w", sick.ID, n.ID, err)
		}
		if err := s.checkCommandLine(ctx, c, sick, n); err != nil {
			return fmt.Errorf("node %d is sick, and node %d is asked: %w", sick.ID, n.ID, err)
		}
	}
	return nil
}

func (s Sickness) checkCommandLine(ctx context.Context, c *Cluster, sick, asked *Node) error {
	client, err := c.commandLine(ctx, asked)
	if err != nil {
		return err
	}
	defer client.Close()
	status, err := admin.CheckCluster(ctx, client)
	if err != nil {
		return err
	}
	text := fmt.Sprint(status.Problems)
	if !namesProblem(status, sick, s.Cause) || strings.Contains(text, "down") || strings.Contains(text, "cluster recover") || status.Metadata.Leader < 0 {
		return fmt.Errorf("the metadata is %+v, and the problems are %s", status.Metadata, text)
	}
	for _, n := range c.nodes {
		check, err := admin.CheckStop(ctx, client, n.ID)
		if err != nil || check.CanStop != (n == sick) {
			return errors.Join(err, fmt.Errorf("can-stop says %+v", check))
		}
	}
	return nil
}

// commandLine connects as the command line does when it has the address of one node.
func (c *Cluster) commandLine(ctx context.Context, n *Node) (*admin.Client, error) {
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, dialTimeout)
		defer cancel()
		return c.ClientHost(1).Dialer()(ctx, network, address)
	}
	return admin.Connect(ctx, admin.Options{Brokers: []string{c.Address(n.ID)}, Timeout: 30 * time.Second, Version: "test", Dial: dial})
}

// namesProblem reports whether a status has a problem of a node with that text.
func namesProblem(status *admin.Status, n *Node, text string) bool {
	return slices.ContainsFunc(status.Problems, func(f admin.Finding) bool {
		return strings.HasPrefix(f.What, fmt.Sprintf("node %d ", n.ID)) && strings.Contains(f.What, text)
	})
}
