package sqs

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// The states of a move task.
const (
	running    = "RUNNING"
	cancelling = "CANCELLING"
	cancelled  = "CANCELLED"
	completed  = "COMPLETED"
	failed     = "FAILED"
)

const (
	keptTasks   = 10
	maxMoveRate = 500
	// A task that has not reported for silentFor has lost its node.
	silentFor = 30 * time.Second
	// reasonNodeStopped is the FailureReason of such a task.
	reasonNodeStopped = "NodeStopped"
)

// task is a move task. The definition of a dead-letter queue's tasks is a list of them, the latest first.
type task struct {
	ID          string `json:"id"`
	Status      string `json:"status"`
	Source      string `json:"source"` // this and the next are ARNs
	Destination string `json:"destination,omitempty"`
	Rate        int    `json:"rate,omitempty"`
	Moved       int64  `json:"moved"`
	ToMove      int64  `json:"to_move"`
	Reason      string `json:"reason,omitempty"`
	Started     int64  `json:"started_ms"`
	Reported    int64  `json:"reported_ms"`
}

func (t *task) active() bool { return t.Status == running || t.Status == cancelling }

// parseTasks returns tasks as they count now.
func (g *Gateway) parseTasks(value string) (tasks []task) {
	_ = json.Unmarshal([]byte(value), &tasks) // without a definition there are none
	for i := range tasks {
		switch t := &tasks[i]; {
		case g.within(t.Reported, silentFor):
		case t.Status == cancelling:
			t.Status = cancelled
		case t.Status == running:
			t.Status, t.Reason = failed, reasonNodeStopped
		}
	}
	return tasks
}

func (g *Gateway) tasksOf(q *Queue) []task {
	d, _ := g.queues.Definitions().Get(movesKey + q.Name)
	return g.parseTasks(d.Value)
}

// taskHandle is a TaskHandle, before Base64.
type taskHandle struct {
	ID     string `json:"taskId"`
	Source string `json:"sourceArn"`
}

func (r request) writeHandle(t *task) {
	r.Out.Binary("TaskHandle", []byte(encode(taskHandle{t.ID, t.Source})))
}

// queueIn is find for the ARN in a parameter.
func (r request) queueIn(arn, parameter string, op queueapi.Operation) (*Queue, error) {
	name, ok := nameIn(r.Home(), arn)
	switch {
	case arn == "":
		return nil, missing(parameter)
	case !ok || len(arn) > 2*maxNameBytes:
		return nil, invalid(arn, parameter, "It is not the ARN of a queue.")
	}
	q, err := r.find(name, op)
	if errors.Is(err, ErrNoQueue) {
		return nil, resourceNotFound.Errorf("The resource that you specified for the %s parameter doesn't exist.", parameter)
	}
	return q, err
}

func (r request) startMove() (err error) {
	now := r.queues.Now().UnixMilli()
	t := task{ID: aws.NewID(), Status: running, Source: r.Text("SourceArn"), Destination: r.Text("DestinationArn"), Started: now, Reported: now}
	if t.Rate, err = number(r.Params, "MaxNumberOfMessagesPerSecond", 0, 1, maxMoveRate); err != nil {
		return err
	}
	source, err := r.queueIn(t.Source, "SourceArn", queueapi.OpTake)
	if err != nil {
		return err
	}
	if len(r.sourcesOf(source)) == 0 {
		return invalidValue.Errorf("Source queue must be configured as a Dead Letter Queue.")
	}
	if t.Destination != "" {
		switch destination, err := r.queueIn(t.Destination, "DestinationArn", queueapi.OpPublish); {
		case err != nil:
			return err
		case destination.FIFO != source.FIFO || destination.Topic == source.Topic:
			return invalid(t.Destination, "DestinationArn", "It must be another queue of the same type as the source.")
		}
	}
	counts, err := r.queues.Count(r.Context(), r.Caller, source.Queue)
	if err := cmp.Or(r.Err(), err); err != nil {
		return err
	}
	t.ToMove = counts.Ready + counts.Blocked
	err = r.change(r.Context(), r.Caller, []queueapi.Need{{Op: queueapi.OpTake, Queue: source.Queue}}, source, movesKey, func(value string) (any, error) {
		tasks := r.parseTasks(value)
		if len(tasks) > 0 && tasks[0].active() {
			return nil, invalidValue.Errorf("There is already a task running. Only one active task is allowed for a source queue arn at a given time.")
		}
		return slices.Insert(tasks[:min(len(tasks), keptTasks-1)], 0, t), nil
	})
	if err == nil {
		r.startMover(&mover{Gateway: r.Gateway, home: r.Home(), caller: r.Caller, source: source, task: t})
		r.writeHandle(&t)
	}
	return err
}

func (r request) listMoves() error {
	most, err := number(r.Params, "MaxResults", 1, 1, keptTasks)
	if err != nil {
		return err
	}
	source, err := r.queueIn(r.Text("SourceArn"), "SourceArn", queueapi.OpDescribe)
	if err != nil {
		return err
	}
	tasks, w := r.tasksOf(source), &r.Out
	w.OpenList("Results", "ListMessageMoveTasksResultEntry")
	for _, t := range tasks[:min(most, len(tasks))] {
		if w.OpenItem(); t.Status == running {
			r.writeHandle(&t)
		}
		w.Text("Status", t.Status)
		if w.Text("SourceArn", t.Source); t.Destination != "" {
			w.Text("DestinationArn", t.Destination)
		}
		if t.Rate > 0 {
			w.Int("MaxNumberOfMessagesPerSecond", int64(t.Rate))
		}
		w.Int("ApproximateNumberOfMessagesMoved", t.Moved)
		if w.Int("ApproximateNumberOfMessagesToMove", t.ToMove); t.Reason != "" {
			w.Text("FailureReason", t.Reason)
		}
		w.Int("StartedTimestamp", t.Started)
		w.Close()
	}
	w.Close()
	return nil
}

var errNoTask = resourceNotFound.Errorf("Task does not exist.")

func (r request) cancelMove() error {
	var handle taskHandle
	text := r.Text("TaskHandle")
	if text == "" {
		return missing("TaskHandle")
	}
	if b, err := base64.StdEncoding.DecodeString(text); err != nil || json.Unmarshal(b, &handle) != nil || handle.Source == "" {
		return invalidValue.Errorf("Value for parameter TaskHandle is invalid.")
	}
	source, err := r.queueIn(handle.Source, "SourceArn", queueapi.OpTake)
	if err != nil {
		return err
	}
	var moved int64
	err = r.change(r.Context(), r.Caller, []queueapi.Need{{Op: queueapi.OpTake, Queue: source.Queue}}, source, movesKey, func(value string) (any, error) {
		tasks := r.parseTasks(value)
		at := slices.IndexFunc(tasks, func(t task) bool { return t.ID == handle.ID })
		switch {
		case at < 0:
			return nil, errNoTask
		case tasks[at].Status != running:
			return nil, unsupportedOperation.Errorf("Only active tasks can be cancelled.")
		}
		tasks[at].Status, moved = cancelling, tasks[at].Moved
		return tasks, nil
	})
	r.Out.Int("ApproximateNumberOfMessagesMoved", moved)
	return err
}
