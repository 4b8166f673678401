package clock

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

const (
	compareEvery  = time.Second
	respondWithin = 5 * time.Second
	// retryPause is the least time between two comparisons.
	retryPause = 20 * time.Millisecond
)

// Cluster gives a Clock access to the other nodes.
type Cluster interface {
	// Others returns all other nodes of the cluster, including those that are down.
	Others() []int32
	// Alive reports whether a node sends heartbeats.
	Alive(node int32) bool
	// HearsMajority reports whether this node is in contact with a majority of the metadata's voters.
	HearsMajority() bool
	// AskTime requests another node's Response. It calls done once, and does not block.
	AskTime(node int32, done func(response []byte, err error))
}

// Run compares the clocks until ctx ends.
func (c *Clock) Run(ctx context.Context, cluster Cluster) {
	ticker := time.NewTicker(compareEvery)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			c.compare(ctx, cluster)
		case <-c.wake:
			c.compare(ctx, cluster)
			wait.For(ctx, retryPause)
		}
	}
}

// AwaitAgreement compares the clocks until the node has an agreed time, or ctx ends. Call it before Run.
func (c *Clock) AwaitAgreement(ctx context.Context, cluster Cluster) {
	for !c.compare(ctx, cluster).Agreed {
		if !wait.For(ctx, retryPause) {
			return
		}
	}
}

// CompareSoon makes Run compare without waiting for the next second.
func (c *Clock) CompareSoon() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

// reading has the origins of another node's clocks. A field is zero if the node did not report it.
type reading struct{ system, agreed time.Time }

// Response returns this node's clocks for another node, as varints of Unix milliseconds: the system clock, and then
// the agreed time if there is one. Release 0.5 sends and reads only the first.
func (c *Clock) Response() []byte {
	now := time.Now()
	response := binary.AppendVarint(nil, c.systemOrigin().Add(now.Sub(c.created)).UnixMilli())
	if s := c.stateAt(now); s.isConfirmed() {
		response = binary.AppendVarint(response, s.At(now).UnixMilli())
	}
	return response
}

// parseResponse reads a Response that was made when this node's Clock had the age elapsed.
func parseResponse(response []byte, elapsed time.Duration) (r reading) {
	for _, origin := range []*time.Time{&r.system, &r.agreed} {
		millis, n := binary.Varint(response)
		if n <= 0 {
			break
		}
		*origin = time.UnixMilli(millis).Add(-elapsed)
		response = response[n:]
	}
	return r
}

// compare asks all running nodes for their clocks, and applies the result.
func (c *Clock) compare(ctx context.Context, cluster Cluster) *State {
	others := cluster.Others()
	if len(others) == 0 {
		return c.apply(onlyThisNode)
	}
	timeout := time.NewTimer(respondWithin)
	defer timeout.Stop()
	readings := make(chan reading, len(others))
	began := time.Now()
	asked := 0
	for _, node := range others {
		if cluster.Alive(node) {
			asked++
			c.ask(cluster, node, readings)
		}
	}
	result := comparison{nodes: len(others) + 1}
	for pending := asked; pending > 0; pending-- {
		select {
		case r := <-readings:
			result.add(r)
			if !r.system.IsZero() { // a frozen node must not hold up the publishes that wait for this round
				timeout.Reset(resolution + time.Since(began))
			}
		case <-timeout.C:
			pending = 0
		case <-ctx.Done():
			pending = 0
		}
	}
	result.complete = len(result.systems) == asked && cluster.HearsMajority()
	return c.apply(result)
}

func (c *comparison) add(r reading) {
	if !r.system.IsZero() {
		c.systems = append(c.systems, r.system)
	}
	if !r.agreed.IsZero() {
		c.agreed = append(c.agreed, r.agreed)
	}
}

// ask sends one reading to a channel that has capacity for it. The reading is empty if the request fails.
func (c *Clock) ask(cluster Cluster, node int32, readings chan<- reading) {
	sent := time.Since(c.created)
	cluster.AskTime(node, func(response []byte, err error) {
		roundTrip := time.Since(c.created) - sent
		if err != nil || roundTrip > respondWithin {
			response = nil
		}
		r := parseResponse(response, sent+roundTrip/2)
		// The other node has read its clocks at some moment within the round trip, so a smaller difference means nothing.
		own := c.Latest().origin
		for _, origin := range []*time.Time{&r.system, &r.agreed} {
			if origin.Sub(own).Abs() <= roundTrip/2 {
				*origin = own
			}
		}
		readings <- r
	})
}

// apply publishes the state that follows from a comparison.
func (c *Clock) apply(result comparison) *State {
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.state.Load()
	after := before.next(result, c.systemOrigin(), time.Since(c.created))
	if after.Since(before) != 0 || after.Doubt != before.Doubt || !after.SameExpiries(before) {
		after.changed = make(chan struct{})
		defer close(before.changed)
	}
	c.state.Store(&after)
	c.logChange(before, &after)
	return &after
}

func (c *Clock) logChange(before, after *State) {
	step := after.Since(before).Round(time.Second)
	switch {
	case after.Jump.By > 0 && after.Jump != before.Jump:
		c.log.Warn("the system clock jumped forward, so expiry and retention are postponed; this is normal after sleep, but if the time is wrong, correct it before they resume",
			"by", after.Jump.By.Round(time.Second), "resume_in", after.DeletionsResume().Sub(after.Jump.To).Round(time.Second))
	case step.Abs() > Tolerance && before.Agreed:
		c.log.Warn("the cluster's time has jumped, and this node follows it", "by", step)
	}
	if after.Jump.By == 0 && before.Jump.By > 0 && after.IsKnown() {
		c.log.Info("expiry and retention have resumed after the jump of the system clock")
	}
	switch {
	case after.Corrected && !before.Corrected:
		c.log.Warn("the system clock differs from the cluster's time, and is ignored; check this machine's time synchronization", "skew", after.skew.Round(time.Second))
	case before.Corrected && !after.Corrected:
		c.log.Info("the system clock agrees with the cluster's time again")
	}
	if after.Doubt.Range() > 0 && (before.Doubt.Range() == 0 || before.IsKnown() && !after.IsKnown()) {
		c.log.Warn("the running nodes disagree about the time, and no majority decides; correct the wrong clock, or start the nodes that are down",
			"difference", after.Doubt.Range(), "deletions_postponed", !after.IsKnown())
	}
}
