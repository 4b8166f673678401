package console

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Counting thousands of queues takes seconds. So a list that took longer than slowList is kept for
// keptFor, and its user can filter, sort and turn pages without waiting again.
const (
	slowList = time.Second
	keptFor  = 30 * time.Second
)

// keptList is a list of queues as one caller has seen it. It is never changed.
type keptList struct {
	caller queueapi.Caller
	at     time.Time
	queues []jobs.QueueSummary
}

// keptQueues has the last list that was slow. Every action of the console removes it.
type keptQueues struct{ atomic.Pointer[keptList] }

func (k *keptQueues) keep(list *keptList) {
	if time.Since(list.at) >= slowList {
		k.Store(list)
		time.AfterFunc(keptFor, func() { k.CompareAndSwap(list, nil) })
	}
}

// of returns the list if it is the caller's. ACLs may name addresses, so the address counts too.
func (k *keptQueues) of(c queueapi.Caller) *keptList {
	if list := k.Load(); list != nil && list.caller.Principal == c.Principal && list.caller.Address.Addr() == c.Address.Addr() {
		return list
	}
	return nil
}

// listedQueues returns the queues for their list. counted is zero unless they were kept.
func (r *request) listedQueues() (queues []jobs.QueueSummary, counted time.Time, err error) {
	list := r.console.kept.of(r.caller)
	if list == nil {
		queues, _, err = r.summarizeQueues(r.ctx)
		return queues, counted, err
	}
	return slices.DeleteFunc(slices.Clone(list.queues), func(s jobs.QueueSummary) bool { return !r.may(queue.OpCount, s.Topic, s.Group) }), list.at, nil
}
