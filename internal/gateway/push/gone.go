package push

import (
	"context"
	"encoding/json"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/setting"
)

const (
	gonePrefix = "push-gone/" // and TOPIC/GROUP
	// mostGone limits gone.Jobs.
	mostGone = mostOpen
)

// gone is the definition of a queue whose endpoint has answered 410. It outlasts the node that posts.
type gone struct {
	PausedAt time.Time `json:"paused_at,omitzero"` // zero: the queue was resumed since
	Jobs     []string  `json:"jobs"`               // the latest ones that have got 410. They pause the queue only once
}

// goneState is what an endpoint keeps for that definition.
type goneState struct {
	changing chan struct{}        // capacity 1: a lock that is held while the metadata is written
	unstored atomic.Pointer[gone] // stands in for the definition while some nodes run an older release
}

func goneKey(q queueapi.Queue) string { return gonePrefix + q.Topic + "/" + q.Group }

// loadGone returns the definition with its version.
func (e *endpoint) loadGone(defs queueapi.Definitions) (g gone, version uint64) {
	d, stored := defs.Get(goneKey(e.Queue))
	if stored {
		_ = json.Unmarshal([]byte(d.Value), &g) // storeGone has written it
	} else if own := e.gone.unstored.Load(); own != nil {
		g = *own
	}
	return g, d.Version
}

// storeGone changes the definition and some configs of the queue in one step.
func (e *endpoint) storeGone(ctx context.Context, g gone, version uint64, configs map[string]string) error {
	d := queueapi.Declaration{Spec: queuewire.Spec{Queue: e.Queue, Mode: queuewire.OnlyChange, Configs: configs}}
	if e.Queues.CanSnooze() == nil {
		value, _ := json.Marshal(g) // this type cannot fail
		d.Definitions = []queueapi.Change{{Key: goneKey(e.Queue), Value: string(value), Checked: true, Version: version}}
	}
	_, _, err := e.Queues.Declare(ctx, e.Caller, d)
	if err == nil && d.Definitions == nil {
		e.gone.unstored.Store(&g)
	}
	return err
}

// pauseFor pauses the queue because a job has got 410, unless that job has done so before.
func (e *endpoint) pauseFor(ctx context.Context, j *queueapi.Job) (before bool, _ error) {
	e.gone.changing <- struct{}{}
	defer func() { <-e.gone.changing }()
	name := queuewire.JobName{Topic: e.Queue.Topic, Partition: j.Partition, Offset: j.Offset}.String()
	g, version := e.loadGone(e.Queues.Definitions())
	if slices.Contains(g.Jobs, name) {
		return true, nil
	}
	g.Jobs = append(slices.Clone(g.Jobs[max(0, len(g.Jobs)-mostGone+1):]), name)
	g.PausedAt = time.Now().UTC()
	return false, e.storeGone(ctx, g, version, map[string]string{setting.Paused: "true"})
}

// noteResumed keeps 410 from being shown as the reason of a later pause.
func (e *endpoint) noteResumed(ctx context.Context) error {
	e.gone.changing <- struct{}{}
	defer func() { <-e.gone.changing }()
	g, version := e.loadGone(e.Queues.Definitions())
	if g.PausedAt.IsZero() || e.Queues.Config(e.Queue).Paused {
		return nil
	}
	g.PausedAt = time.Time{}
	return e.storeGone(ctx, g, version, nil)
}
