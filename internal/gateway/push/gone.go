package push

import (
	"context"
	"encoding/json"
	"slices"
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

func goneKey(q queueapi.Queue) string { return gonePrefix + q.Topic + "/" + q.Group }

// loadGone returns the definition with its version.
func (e *endpoint) loadGone(defs queueapi.Definitions) (g gone, version uint64) {
	d, stored := defs.Get(goneKey(e.Queue))
	if stored {
		_ = json.Unmarshal([]byte(d.Value), &g) // storeGone has written it
	}
	return g, d.Version
}

// storeGone changes the definition and some configs of the queue in one step.
func (e *endpoint) storeGone(ctx context.Context, g gone, version uint64, configs map[string]string) error {
	value, _ := json.Marshal(g) // this type cannot fail
	d := queueapi.Declaration{
		Spec:        queuewire.Spec{Queue: e.Queue, Mode: queuewire.OnlyChange, Configs: configs},
		Definitions: []queueapi.Change{{Key: goneKey(e.Queue), Value: string(value), Checked: true, Version: version}},
	}
	_, _, err := e.Queues.Declare(ctx, e.Caller, d)
	return err
}

// pauseFor pauses the queue because a job has got 410, unless that job has done so before.
func (e *endpoint) pauseFor(ctx context.Context, j *queueapi.Job) (before bool, _ error) {
	e.changingGone <- struct{}{}
	defer func() { <-e.changingGone }()
	name := queuewire.JobName{Topic: e.Queue.Topic, Partition: j.Partition, Offset: j.Offset}.String()
	g, version := e.loadGone(e.Queues.Definitions())
	if slices.Contains(g.Jobs, name) {
		return true, nil
	}
	g.Jobs = append(slices.Clone(g.Jobs[max(0, len(g.Jobs)-mostGone+1):]), name)
	g.PausedAt = e.Queues.Now().UTC()
	return false, e.storeGone(ctx, g, version, map[string]string{setting.Paused: "true"})
}

// noteResumed keeps 410 from being shown as the reason of a later pause.
func (e *endpoint) noteResumed(ctx context.Context) error {
	e.changingGone <- struct{}{}
	defer func() { <-e.changingGone }()
	g, version := e.loadGone(e.Queues.Definitions())
	if g.PausedAt.IsZero() || e.Queues.Config(e.Queue).Paused {
		return nil
	}
	g.PausedAt = time.Time{}
	return e.storeGone(ctx, g, version, nil)
}
