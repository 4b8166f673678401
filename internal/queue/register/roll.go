package register

import (
	"cmp"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/lease"
)

// Report is what one node knows of a queue's workers. Nodes send it to each other as JSON.
type Report struct {
	Workers []Worker `json:"workers,omitempty"`
	// Earlier are callers that were not seen lately. They count only if they hold jobs.
	Earlier []Worker `json:"earlier,omitempty"`
	// Held has the jobs in the partitions that the node leads, by the id of their worker. It lacks those of
	// AMQP, which their gateways report.
	Held map[string]Held `json:"held,omitempty"`
	// Waits is zero in the reports of older nodes.
	Waits queuewire.Waits `json:"waits,omitzero"`
}

// Held is how many jobs a worker has.
type Held struct {
	Jobs  int64 `json:"jobs"`
	Since int64 `json:"since,omitempty"` // as Worker.HeldSince
}

// IDOf returns the id of the worker that a share partition knows under a name. It is empty for the lease
// of a gateway, which has the jobs of many workers.
func IDOf(member string) string {
	switch mark, isLease := lease.MarkOf(member); {
	case !isLease:
		return member
	case mark == lease.OfHolder:
		return ""
	default:
		return mark.String()
	}
}

// AddHeld adds the jobs that a share partition has locked for a member. since may be zero.
func (r *Report) AddHeld(member string, jobs int64, since time.Time) {
	id := IDOf(member)
	if id == "" {
		return
	}
	if r.Held == nil {
		r.Held = map[string]Held{}
	}
	r.Held[id] = Held{r.Held[id].Jobs + jobs, earliest(r.Held[id].Since, max(0, since.UnixMilli()))}
}

// earliest ignores a time that is 0.
func earliest(a, b int64) int64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// Roll has the workers of some queues on all nodes.
type Roll struct {
	Workers map[Queue][]Worker
	// Waits has the totals of each node that has workers of a queue.
	Waits map[Queue]map[int32]queuewire.Waits
	// Unheard are the nodes that have not answered, and may have more workers.
	Unheard []int32
}

// Unknown is the id of the worker that stands for all who hold jobs, and of whom no node knows more. That
// happens when the node has restarted that they called.
const Unknown = "unknown"

// Merge returns the workers in the reports of all nodes. Those that have held a job longest come first.
func Merge(reports []Report) []Worker {
	holds, byID := map[string]bool{}, map[string]*Worker{}
	for _, r := range reports {
		for id := range r.Held {
			holds[id] = true
		}
	}
	for _, r := range reports {
		for i, w := range slices.Concat(r.Workers, r.Earlier) {
			if i < len(r.Workers) || holds[w.ID] {
				byID[w.ID] = combine(byID[w.ID], &w)
			}
		}
	}
	for _, r := range reports {
		for id, held := range r.Held {
			w := cmp.Or(byID[id], byID[Unknown], &Worker{ID: Unknown, Node: -1})
			w.Held, w.HeldSince, byID[w.ID] = w.Held+held.Jobs, earliest(w.HeldSince, held.Since), w
		}
	}
	all := make([]Worker, 0, len(byID))
	for _, w := range byID {
		if w.Protocol == queuewire.Kafka { // a member may divide its room among its fetches
			w.Prefetch = max(w.Prefetch, int(w.Held))
		}
		all = append(all, *w)
	}
	slices.SortFunc(all, func(a, b Worker) int {
		return cmp.Or(cmp.Compare(min(b.Held, 1), min(a.Held, 1)), cmp.Compare(a.HeldSince, b.HeldSince), cmp.Compare(a.ID, b.ID))
	})
	return all
}

// combine joins what two nodes know of a worker. a may be nil.
func combine(a, b *Worker) *Worker {
	if a == nil {
		return b
	}
	if b.LastSeen > a.LastSeen || b.LastSeen == a.LastSeen && b.Node < a.Node {
		a, b = b, a
	}
	if a.LastSeen > 0 && a.Prefetch == 0 { // this node has seen no take, and only takes name their worker
		a.Name = b.Name
		a.Host = b.Host
	}
	if a.LastSeen == 0 || a.Prefetch == 0 { // of a caller, its last take counts
		a.Prefetch = max(a.Prefetch, b.Prefetch)
	}
	a.Since, a.Waiting = earliest(a.Since, b.Since), a.Waiting+b.Waiting
	return a
}

// NameRuns splits locked runs where their worker changes, and sets Run.Worker. workers have their Offsets
// in the partition of the runs.
func NameRuns(runs []queuewire.Run, workers []Worker) (named []queuewire.Run) {
	byID, byOffset := map[string]string{}, map[int64]string{}
	for i := range workers {
		w := &workers[i]
		byID[w.ID] = w.String()
		for _, offset := range w.Offsets {
			byOffset[offset] = byID[w.ID]
		}
	}
	for _, run := range runs {
		if id := IDOf(run.Member); id != "" || run.State != queuewire.Locked {
			if id != "" {
				run.Worker = cmp.Or(byID[id], byID[Unknown])
			}
			named = append(named, run)
			continue
		}
		for last := run.Last; run.First <= last; run.First = run.Last + 1 {
			run.Worker, run.Last = cmp.Or(byOffset[run.First], Worker{}.String()), run.First
			for run.Last < last && byOffset[run.Last+1] == byOffset[run.First] {
				run.Last++
			}
			named = append(named, run)
		}
	}
	return named
}
