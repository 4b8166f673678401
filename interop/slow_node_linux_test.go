package interop

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/auth/peertls"
	"github.com/fanfold/fanfold/internal/wait"
)

// promisedDemotion is the limit in "A node that is slow or keeps failing" of docs/operation/reliability.md.
const promisedDemotion = time.Minute

// slowNode is the node that gets the faults.
const slowNode = 3

// slowFaults are the ways in which a node can do more harm than a dead one. Each lasts until ctx ends.
var slowFaults = []struct {
	name  string
	cause string // what `cluster status` must report
	run   func(ctx context.Context, c *securedNodes) error
}{
	{"syncs take 500 ms", "its disk is slow", func(ctx context.Context, c *securedNodes) error {
		strace := exec.CommandContext(ctx, "strace", "-f", "-qq", "-o", os.DevNull, "-p", fmt.Sprint(c.processes[slowNode].PID()),
			"-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_enter=500ms")
		if out, err := strace.CombinedOutput(); ctx.Err() == nil {
			return fmt.Errorf("strace has ended: %w: %s", err, out)
		}
		return nil
	}},
	{"stopped 90 % of the time", "its process stalls", func(ctx context.Context, c *securedNodes) (err error) {
		pid := c.processes[slowNode].PID()
		for err == nil && wait.For(ctx, 50*time.Millisecond) {
			err = syscall.Kill(pid, syscall.SIGSTOP)
			wait.For(ctx, 450*time.Millisecond)
			err = errors.Join(err, syscall.Kill(pid, syscall.SIGCONT))
		}
		return err
	}},
	{"cut off for 10 s in every 30 s", "repeatedly been unreachable", func(ctx context.Context, c *securedNodes) error {
		for ctx.Err() == nil {
			c.cutOff(slowNode, true)
			wait.For(ctx, 10*time.Second)
			c.cutOff(slowNode, false)
			wait.For(ctx, 20*time.Second)
		}
		return nil
	}},
	{"sends only 100 kB a second", "its network is slow", func(ctx context.Context, c *securedNodes) error {
		if _, err := c.run(nodeIDs, "topic", "create", "bulk", "--partitions", "3"); err != nil {
			return err
		}
		if err := c.network.Limit(slowNode, 100_000); err != nil {
			return err
		}
		c.publishBulk(ctx, "bulk")
		return nil
	}},
	{"certificate expires", "expired", func(_ context.Context, c *securedNodes) error {
		authority, _, err := peertls.OpenAuthority(filepath.Dir(c.authority))
		if err == nil {
			_, err = authority.Node(slowNode, 5*time.Second, true)
		}
		return err
	}},
}

// publishBulk sends 600 kB a second to a topic until ctx ends. It does not wait for responses, and ignores them.
func (c *securedNodes) publishBulk(ctx context.Context, topic string) {
	var publishes sync.WaitGroup
	defer publishes.Wait()
	url := "https://" + c.address(othersThan(slowNode)[0], httpPort) + "/v1/topics/" + topic + "/messages"
	body := make([]byte, 120_000)
	_, _ = rand.Read(body) // it never fails
	for wait.For(ctx, 200*time.Millisecond) {
		publishes.Go(func() {
			req, _ := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body)) // the URL is valid
			req.SetBasicAuth("admin", c.password)
			if resp, err := c.transport.RoundTrip(req); err == nil {
				resp.Body.Close()
			}
		})
	}
}

// TestSlowNode gives one of three nodes a lasting fault, under the load of all kinds of clients. It logs when the
// node stopped leading, and each client's longest pause.
func TestSlowNode(t *testing.T) {
	if _, err := exec.LookPath("strace"); err != nil {
		t.Skip("strace is not installed; it delays a node's syncs")
	}
	for _, fault := range slowFaults {
		t.Run(fault.name, func(t *testing.T) {
			c := startSecuredNodes(t)
			clients := startSteadyClients(t, c)
			awaitProgress(t, clients, time.Now())
			c.awaitHealthy(t)
			began := time.Now()
			ctx, repair := context.WithCancel(t.Context())
			var running sync.WaitGroup
			defer running.Wait()
			defer repair()
			running.Go(func() {
				if err := fault.run(ctx, c); err != nil {
					t.Error(err)
				}
			})

			awaitNil(t, func() error { return c.wantNoLeader(slowNode, fault.cause) })
			took := time.Since(began)
			if took > promisedDemotion {
				t.Errorf("the node led partitions for %v", took)
			}
			settled := began.Add(promisedDemotion)
			awaitProgress(t, clients, settled.Add(30*time.Second))
			noError(t, c.wantNoLeader(slowNode, fault.cause))
			t.Logf("the node leads nothing after %.0f s; the longest pauses from then on:", took.Seconds())
			for _, s := range clients {
				pause, where := s.longestPause(settled)
				t.Logf("  %4.1f s: %s %s", pause.Seconds(), s.name, where)
				if pause > promisedPause {
					t.Errorf("%s paused for longer than %v", s.name, promisedPause)
				}
			}
			ended := time.Now()
			for _, s := range clients {
				awaitNil(t, func() error {
					s.update(t)
					return s.checkDelivery(began, ended)
				})
			}
		})
	}
}

// wantNoLeader returns an error unless a node leads no partition, and the status reports a cause.
func (c *securedNodes) wantNoLeader(id int32, cause string) error {
	out, _ := c.run(othersThan(id), "cluster", "status", "-o", "json") // it fails if there is a problem
	var status struct {
		Nodes    []struct{ ID, Leaders int32 }
		Findings []struct{ What string }
	}
	if err := json.Unmarshal([]byte(out), &status); err != nil {
		return fmt.Errorf("read the status: %w", err)
	}
	for _, n := range status.Nodes {
		if n.ID == id && n.Leaders > 0 {
			return fmt.Errorf("node %d leads %d partitions, and the findings are %v", id, n.Leaders, status.Findings)
		}
	}
	for _, f := range status.Findings {
		if strings.HasPrefix(f.What, fmt.Sprintf("node %d ", id)) && strings.Contains(f.What, cause) {
			return nil
		}
	}
	return fmt.Errorf("the findings are %v", status.Findings)
}
