package adviser

import (
	"context"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/register"
)

// Workers over AMQP, HTTP and SQS are no members of their group. The adviser finds them in the register.

// askRegister gets the workers of all groups that may have such workers, with one call to each node. A
// group that had none is left out until a leader reports a lease. So idle queues cost nothing here.
func (r *adviceRound) askRegister(uses []group.Usage) {
	leased := map[string]bool{}
	for q, report := range r.queues {
		if report.Leasing || report.Leases > 0 {
			leased[q.Group] = true
		}
	}
	var queues []register.Queue
	for i := range uses {
		if u := &uses[i]; leased[u.ID] || !r.group(u.ID).onlyMembers {
			queues = appendQueues(queues, u)
		}
	}
	if len(queues) > 0 {
		r.roll = r.service.Workers(r.host.Context(), queues) // it has a time limit of its own
	}
}

// addOthers adds to groups with members those of their queues on which only other workers work.
func (r *adviceRound) addOthers(uses []group.Usage) {
	var queues []register.Queue
	for i := range uses {
		for _, t := range uses[i].Others {
			queues = append(queues, register.Queue{Group: uses[i].ID, Topic: t.ID})
		}
	}
	if len(queues) == 0 {
		return
	}
	roll := r.service.Workers(r.ctx, queues)
	for i := range uses {
		for _, t := range uses[i].Others {
			if len(roll.Workers[register.Queue{Group: uses[i].ID, Topic: t.ID}]) > 0 {
				uses[i].Begun = append(uses[i].Begun, t)
			}
		}
	}
}

func appendQueues(queues []register.Queue, u *group.Usage) []register.Queue {
	for _, t := range u.Begun {
		queues = append(queues, register.Queue{Group: u.ID, Topic: t.ID})
	}
	return queues
}

// addWorkers adds a share group's workers to a reading that has its leaders.
func (r *adviceRound) addWorkers(reading *advice.Reading, u *group.Usage, g *advised) {
	reading.Workers = nonMembers(r.roll, appendQueues(nil, u))
	leases := len(reading.Workers) > 0
	for _, q := range appendQueues(nil, u) {
		for _, waits := range r.roll.Waits[q] {
			leases = leases || waits.ForMemory > 0 // a pusher that waits for memory takes nothing, so it is not listed
		}
	}
	for i := range reading.Leaders {
		l := &reading.Leaders[i]
		leases = leases || l.Leasing || l.Leases > 0
	}
	if len(r.roll.Unheard) == 0 {
		g.onlyMembers = !leases
		return
	}
	if leases || !g.onlyMembers {
		reading.Missing, reading.Uncounted = unheardText(r.roll), true
	}
}

// addFirstWorkers adds the workers of a share group that no round has looked at.
func (a *Adviser) addFirstWorkers(ctx context.Context, reading *advice.Reading, id string) {
	var queues []register.Queue
	image := a.node.Image()
	for q := range image.QueuesOfGroup(id) {
		if t := image.Topic(q.Topic); t != nil {
			queues = append(queues, register.Queue{Group: id, Topic: t.ID})
		}
	}
	if len(queues) == 0 {
		return
	}
	roll := a.service.Workers(ctx, queues)
	reading.Workers = nonMembers(roll, queues)
	if len(roll.Unheard) > 0 {
		reading.Missing, reading.Uncounted = unheardText(roll), true
	}
}

func nonMembers(roll register.Roll, queues []register.Queue) (workers []register.Worker) {
	for _, q := range queues {
		workers = append(workers, roll.Workers[q]...)
	}
	return slices.DeleteFunc(workers, func(w register.Worker) bool { return w.Protocol == queuewire.Kafka })
}

func unheardText(roll register.Roll) string {
	return fmt.Sprintf("node %d does not report its workers; it may be down", roll.Unheard[0])
}
