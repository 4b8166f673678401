//go:build ci

package replication

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/lock"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// proposed is what a proposer knows of its command.
type proposed struct {
	command string
	place   int // in the list of all, from 1; 0: not known
	sure    bool
}

// Five nodes propose while nodes are killed and links are cut: what was
// acknowledged is there once, at the place that was told; what was refused for
// sure is not.
func TestMetadataClusterFaults(t *testing.T) {
	seed := longtest.Seed(t)
	synctest.Test(t, func(t *testing.T) {
		c := newMetaCluster(t, 5)
		c.rng = rand.New(rand.NewPCG(seed, 0))
		c.replaceAfter = 20 * time.Second
		t.Logf("seed %d", seed)
		c.found()
		var mu lock.Mutex // over what follows, and the nodes' coming and going
		var made []proposed
		var proposers sync.WaitGroup
		ctx, cancel := context.WithCancel(t.Context())
		for id := range c.size {
			proposers.Go(func() {
				for i := 0; ctx.Err() == nil; i++ {
					mu.Lock()
					g, running := c.nodes[id+1].group, c.nodes[id+1].running
					mu.Unlock()
					if running {
						p := proposed{command: fmt.Sprintf("command %d of %d", i, id+1)}
						callCtx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
						result, err := g.proposeOnce(callCtx, []byte(p.command))
						cancel()
						p.place, _ = result.(int)
						p.sure = !errors.Is(err, ErrOutcomeUnknown)
						mu.Lock()
						made = append(made, p)
						mu.Unlock()
					}
					wait.For(ctx, time.Duration(rand.IntN(100))*time.Millisecond)
				}
			})
		}
		for range longtest.Size(t, 20, 60, 60) {
			c.fault(&mu)
			wait.For(t.Context(), time.Duration(c.rng.IntN(2500))*time.Millisecond)
		}
		c.heal(&mu)
		wait.For(t.Context(), 5*time.Second)
		cancel()
		proposers.Wait()
		c.leader(c.all()...)
		checkProposals(t, c.check(), made)
	})
}

// fault makes one more fault, or ends some. A majority is always there.
func (c *metaCluster) fault(mu *lock.Mutex) {
	mu.Lock()
	defer mu.Unlock()
	a, b := c.nodes[int32(c.rng.IntN(5)+1)], c.nodes[int32(c.rng.IntN(5)+1)]
	down := 0
	for _, n := range c.nodes {
		if !n.running {
			down++
		}
	}
	switch c.rng.IntN(6) {
	case 0, 1:
		if a.running && down < 2 {
			a.kill()
		}
	case 2:
		if !a.running {
			a.start(false)
		}
	case 3:
		c.net.Block(c.net.Host(int(a.id)), c.net.Host(int(b.id)))
	case 4:
		c.net.CutHost(c.net.Host(int(a.id)), 1)
	case 5:
		c.net.HealAll()
	}
}

func (c *metaCluster) heal(mu *lock.Mutex) {
	mu.Lock()
	defer mu.Unlock()
	c.net.HealAll()
	for _, n := range c.nodes {
		if !n.running {
			n.start(false)
		}
	}
}

func checkProposals(t *testing.T, list []string, made []proposed) {
	t.Helper()
	places := map[string]int{}
	for i, command := range list {
		if places[command] != 0 {
			t.Errorf("%q is there twice", command)
		}
		places[command] = i + 1
	}
	acknowledged, open := 0, 0
	for _, p := range made {
		at := places[p.command]
		switch {
		case p.place != 0:
			acknowledged++
			if at != p.place {
				t.Errorf("%q was acknowledged at place %d, it is at %d", p.command, p.place, at)
			}
		case !p.sure:
			open++
		case at != 0:
			t.Errorf("%q was refused for sure, and is at %d", p.command, at)
		}
	}
	t.Logf("%d proposals, %d acknowledged, of %d it is not known", len(made), acknowledged, open)
	if acknowledged < len(made)/2 {
		t.Errorf("%d of %d proposals were acknowledged: that tests nothing", acknowledged, len(made))
	}
}
