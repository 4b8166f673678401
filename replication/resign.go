package replication

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/fanfold/fanfold/replication/internal/election"
)

// maxHandovers is how many groups are handed over side by side.
const maxHandovers = 32

// Resign hands over everything that this node leads, because it is about to stop. From now
// on it does not stand for election. Groups that nobody takes over before ctx ends are
// given up, so that the others elect a leader at once. Groups without another voter stay as
// they are.
func (n *Node) Resign(ctx context.Context) error {
	if n.elections == nil {
		return nil
	}
	n.elections.post(func(e *election.Elector, _ time.Time) { e.Retiring = true })
	spread := n.newSpread()
	var wg sync.WaitGroup
	var mu sync.Mutex
	var failed []GroupID
	var errs error
	room := make(chan struct{}, maxHandovers)
	for id, e := range n.candidates() {
		v, ok := e.View()
		if !ok || !v.Leads || len(v.Voters) < 2 {
			continue
		}
		room <- struct{}{}
		wg.Go(func() {
			defer func() { <-room }()
			if err := n.handOff(ctx, e, spread.choose(v)); err != nil {
				mu.Lock()
				defer mu.Unlock()
				failed = append(failed, id)
				errs = err
			}
		})
	}
	wg.Wait()
	if len(failed) == 0 {
		return nil
	}
	n.giveUp(ctx, failed)
	return fmt.Errorf("%d groups were not handed over and are given up: %w", len(failed), errs)
}

// handOff hands over one group. If the first choice does not take it, any other voter may.
func (n *Node) handOff(ctx context.Context, e *candidate, to int32) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	err := e.group.TransferTo(ctx, to)
	if err != nil && to >= 0 && ctx.Err() == nil {
		err = e.group.TransferTo(ctx, -1)
	}
	if errors.Is(err, ErrNotLeader) {
		return nil
	}
	return err
}

// giveUp tells the others that this node no longer leads these groups, and returns when
// that was sent.
func (n *Node) giveUp(ctx context.Context, ids []GroupID) {
	for range 2 { // what the first turn causes is sent before the second
		done := make(chan struct{})
		n.elections.post(func(e *election.Elector, now time.Time) {
			defer close(done)
			for _, id := range ids {
				if s := e.Seats[id]; s != nil {
					e.Resign(s, now)
				}
			}
		})
		select {
		case <-done:
		case <-ctx.Done():
			return
		}
	}
}

// spread chooses who takes over groups, so that no node gets more than others.
type spread struct {
	node *Node
	mu   sync.Mutex
	load map[int32]int // how many groups each node leads
}

func (n *Node) newSpread() *spread {
	s := &spread{node: n, load: map[int32]int{}}
	for _, l := range n.Leaderships() {
		s.load[l.Node]++
	}
	return s
}

// choose returns the living voter that leads the fewest groups. Among equals it is the one
// that the group prefers. It is −1 if all other voters are silent or demoted.
func (s *spread) choose(v election.View) int32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	best := int32(-1)
	for _, node := range v.Voters {
		if node == s.node.cfg.NodeID || s.node.suspected(node) || s.node.isDemoted(node) {
			continue
		}
		if best < 0 || s.load[node] < s.load[best] {
			best = node
		}
	}
	s.load[best]++
	return best
}
