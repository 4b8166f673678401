package console

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

var taskRoutes = []route{
	{"GET /task", (*request).taskDialog},
	{"GET /task/progress", (*request).taskProgress},
	{"POST /task/stop", (*request).stopTask},
}

// The limits of tasks.
const (
	maxRunningTasks = 8
	maxKeptTasks    = 64
	taskWithin      = time.Hour
	// quickTask is how long the request waits for its task. One that ends in this time needs no dialog.
	quickTask = 400 * time.Millisecond
)

// task is an action that may take long. It goes on when its page is closed.
type task struct {
	Title string
	Total int64 // what progress counts up to; 0: not known
	// Run returns what it has done, as a sentence. It may do so with an error too.
	Run func(ctx context.Context, c *admin.Client, progress func(done int64)) (message string, err error)
}

// taskState is how far a task is.
type taskState struct {
	ID, Title      string
	Done, Total    int64
	Finished       bool
	Message, Error string

	owner principal.Principal
	stop  context.CancelFunc
}

// tasks has the tasks of this node that run, and the last ones that have finished.
type tasks struct {
	mu  sync.Mutex
	all []*taskState
}

func (t *tasks) change(do func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	do()
}

// startTask answers an action by starting a task, and shows its progress.
func (r *request) startTask(t task) error {
	c, caller := r.console, r.caller
	ctx, stop := context.WithTimeout(c.open, taskWithin)
	s := &taskState{ID: rand.Text(), Title: t.Title, Total: t.Total, owner: caller.Principal, stop: stop}
	var message string
	var failure error
	finished := make(chan struct{})
	err := c.addTask(s, func() {
		defer close(finished)
		defer stop()
		var client *admin.Client
		if client, failure = c.cfg.Admin.Connect(ctx, caller); failure == nil {
			defer client.Close()
			message, failure = t.Run(ctx, client, func(done int64) { c.tasks.change(func() { s.Done = done }) })
		}
		c.tasks.change(func() {
			s.Finished, s.Message = true, message
			if failure != nil && ctx.Err() != nil {
				s.Error = "The action was stopped before the end. Changes that were already made are not rolled back."
			} else if failure != nil {
				s.Error = errorText(failure)
			}
		})
	})
	if err != nil {
		stop()
		return err
	}
	select {
	case <-finished:
		if failure == nil {
			return r.done(message, "")
		} else if message == "" {
			return failure
		}
	case <-time.After(quickTask):
	}
	return r.showTask("task", tasksCall{ID: s.ID})
}

// addTask runs a task, unless too many run.
func (c *Console) addTask(s *taskState, run func()) error {
	c.tasks.mu.Lock()
	defer c.tasks.mu.Unlock()
	running := 0
	for _, other := range c.tasks.all {
		if !other.Finished {
			running++
		}
	}
	switch {
	case c.open.Err() != nil:
		return &queueapi.Error{Kind: queueapi.Unavailable, Text: "the node is stopping; use another one"}
	case running >= maxRunningTasks:
		return &queueapi.Error{Kind: queueapi.Throttled, Text: "too many bulk actions are running on this node; try again when one has finished"}
	case len(c.tasks.all) >= maxKeptTasks:
		oldest := slices.IndexFunc(c.tasks.all, func(other *taskState) bool { return other.Finished })
		c.tasks.all = slices.Delete(c.tasks.all, oldest, oldest+1)
	}
	c.tasks.all = append(c.tasks.all, s)
	c.running.Go(run)
	return nil
}

func (r *request) showTask(template string, call tasksCall) error {
	var found []taskState
	if call.ID != "" {
		found = r.askTasks(call, oneTaskWithin)
	}
	if len(found) == 0 {
		return notFound("the action was not found on any reachable node; if its node was restarted, the action has stopped")
	}
	if found[0].Finished {
		r.w.Header().Set("Fanfold-Finished", "true")
	}
	return r.part(template, found[0])
}

func (r *request) taskDialog() error { return r.showTask("task", tasksCall{ID: r.get("id")}) }

func (r *request) taskProgress() error {
	return r.showTask("task-progress", tasksCall{ID: r.get("id")})
}

func (r *request) stopTask() error { return r.showTask("task", tasksCall{ID: r.get("id"), Stop: true}) }
