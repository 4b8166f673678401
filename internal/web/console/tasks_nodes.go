package console

import (
	"context"
	"encoding/json"
	"time"

	"github.com/fanfold/fanfold/internal/auth/principal"
)

// A task runs on the node that has started it. Behind a balancer, the next request comes to another node.

// tasksCall asks a node for the tasks of a user (docs/internals/peer-protocol.md).
type tasksCall struct {
	Owner principal.Principal
	ID    string // "": all that run
	Stop  bool   // stop the one with this ID
}

// How long other nodes may take to answer: for the notices on each page, and about one task.
const (
	noticesWithin = 250 * time.Millisecond
	oneTaskWithin = 5 * time.Second
)

// answer carries out a call at this node.
func (t *tasks) answer(call tasksCall) (found []taskState) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range t.all {
		if s.owner != call.Owner || s.ID != call.ID && (call.ID != "" || s.Finished) {
			continue
		}
		if call.Stop {
			s.stop()
		}
		found = append(found, *s)
	}
	return found
}

// AnswerNode answers the console of another node.
func (c *Console) AnswerNode(request []byte) ([]byte, error) {
	var call tasksCall
	if err := json.Unmarshal(request, &call); err != nil {
		return nil, err
	}
	return json.Marshal(c.tasks.answer(call))
}

// askTasks carries out a call at all nodes that answer in time.
func (r *request) askTasks(call tasksCall, within time.Duration) []taskState {
	call.Owner = r.caller.Principal
	found := r.console.tasks.answer(call)
	if call.ID != "" && len(found) > 0 || call.Owner == (principal.Principal{}) {
		return found
	}
	ctx, cancel := context.WithTimeout(r.ctx, within)
	defer cancel()
	request, _ := json.Marshal(call) // it has nothing that can fail
	for _, answer := range r.queues.AskConsoles(ctx, request) {
		var more []taskState
		if json.Unmarshal(answer, &more) == nil {
			found = append(found, more...)
		}
	}
	return found
}
