package push

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

const (
	// gonePrefix starts the key of a goneState definition. TOPIC/GROUP follows it.
	gonePrefix = "push-gone/"
	// maxGoneJobs limits the length of goneState.Jobs.
	maxGoneJobs = maxOpenRequests
)

// goneState records that a queue's endpoint has responded with 410 Gone, or with another 4xx code while the secret
// was unproven. It is stored in the metadata, so it survives a change of leader.
type goneState struct {
	// PausedAt is when the queue was paused, or zero if it has been resumed since.
	PausedAt time.Time `json:"paused_at,omitzero"`
	// Jobs lists the most recent jobs that received such a response. Each job pauses the queue only once.
	Jobs []string `json:"jobs"`
	// Status is the status code that the last of these jobs received, or zero for 410.
	Status int `json:"status,omitempty"`
}

// problem explains why the queue was paused, and how to continue.
func (g *goneState) problem(q queueapi.Queue) string {
	job := g.Jobs[len(g.Jobs)-1]
	at := g.PausedAt.Format(time.RFC3339)
	if g.Status == 0 {
		return fmt.Sprintf("the endpoint responded with 410 Gone to job %s at %s, so the queue was paused; to continue: fanfold queue resume %s", job, at, q.Args())
	}
	return fmt.Sprintf("the endpoint responded with %d to job %s at %s, and had accepted no job since the promotion, so the queue was paused. %s",
		g.Status, job, at, secretRemedy(q))
}

func goneKey(q queueapi.Queue) string { return gonePrefix + q.Topic + "/" + q.Group }

// loadGone returns the definition with its version.
func (e *endpoint) loadGone(defs queueapi.Definitions) (g goneState, version uint64) {
	d, stored := defs.Get(goneKey(e.Queue))
	if stored {
		_ = json.Unmarshal([]byte(d.Value), &g) // storeGone has written it
	}
	return g, d.Version
}

// storeGone changes the definition and some configs of the queue in one step.
func (e *endpoint) storeGone(ctx context.Context, g goneState, version uint64, configs map[string]string) error {
	value, _ := json.Marshal(g) // marshalling this type cannot fail
	d := queueapi.Declaration{
		Spec:        queuewire.Spec{Queue: e.Queue, Mode: queuewire.OnlyChange, Configs: configs},
		Definitions: []queueapi.Change{{Key: goneKey(e.Queue), Value: string(value), Checked: true, Version: version}},
	}
	_, _, err := e.Queues.Declare(ctx, e.Caller, d)
	return err
}

// pauseFor pauses the queue after a response to a job, unless the same job has already caused a pause.
func (e *endpoint) pauseFor(ctx context.Context, j *queueapi.Job, status int) (paused, before bool, _ error) {
	e.goneLock <- struct{}{}
	defer func() { <-e.goneLock }()
	name := queuewire.JobName{Topic: e.Queue.Topic, Partition: j.Partition, Offset: j.Offset}.String()
	g, version := e.loadGone(e.Queues.Definitions())
	if slices.Contains(g.Jobs, name) {
		return false, true, nil
	}
	wasPaused := e.Queues.Config(e.Queue).Paused
	// proveSecret ends a pause that an unproven secret has caused, so an operator's pause must not be recorded as one.
	if status != http.StatusGone && (wasPaused || !e.hasUnprovenSecret()) {
		return false, false, nil
	}
	g.Jobs = append(slices.Clone(g.Jobs[max(0, len(g.Jobs)-maxGoneJobs+1):]), name)
	g.PausedAt = e.Queues.Now().UTC()
	g.Status = status
	if status == http.StatusGone {
		g.Status = 0
	}
	err := e.storeGone(ctx, g, version, map[string]string{setting.Paused: "true"})
	return err == nil && !wasPaused, false, err
}

// noteResumed records that the queue was resumed, so that a later pause is not attributed to the old response.
func (e *endpoint) noteResumed(ctx context.Context) error {
	e.goneLock <- struct{}{}
	defer func() { <-e.goneLock }()
	g, version := e.loadGone(e.Queues.Definitions())
	if g.PausedAt.IsZero() || e.Queues.Config(e.Queue).Paused {
		return nil
	}
	g.PausedAt = time.Time{}
	return e.storeGone(ctx, g, version, nil)
}
