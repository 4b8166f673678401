package queue

import (
	"context"
	"encoding/json"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/clock"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/pauseclock"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/register"
)

// workersWithin is how long another node has to report its workers.
const workersWithin = 2 * time.Second

// NoPartition asks for no offsets of jobs.
const NoPartition = -1

// Consumers returns the workers that a gateway has for a queue, with their offsets in a partition.
type Consumers func(q register.Queue, partition int32) []register.Worker

// SetConsumers adds the AMQP gateway to the register.
func (s *Service) SetConsumers(of Consumers) { s.consumers.Store(&of) }

// workersRequest asks a node for its reports. The answer has them by the position of their queues.
type workersRequest struct {
	Queues    [][]byte `json:"queues"` // each is the id of its topic, and its group
	Partition int32    `json:"partition"`
}

// Workers returns the workers of queues on all nodes.
func (s *Service) Workers(ctx context.Context, queues []register.Queue) register.Roll {
	return s.WorkersWithJobs(ctx, queues, NoPartition)
}

// WorkersWithJobs is Workers with the offsets that AMQP's workers hold in a partition.
func (s *Service) WorkersWithJobs(ctx context.Context, queues []register.Queue, partition int32) register.Roll {
	req := workersRequest{Partition: partition}
	for _, q := range queues {
		req.Queues = append(req.Queues, append(q.Topic[:], q.Group...))
	}
	answers := map[int32]map[int]register.Report{s.node.NodeID(): s.reportWorkers(req)}
	if others := s.OtherNodes(); len(others) > 0 {
		ctx, cancel := context.WithTimeout(ctx, workersWithin)
		defer cancel()
		body, _ := json.Marshal(req) // this type cannot fail
		s.peers.AskEach(ctx, others, append([]byte{byte(peercall.Workers)}, body...), func(node int32, b []byte) {
			if reports := map[int]register.Report{}; json.Unmarshal(b, &reports) == nil {
				answers[node] = reports
			}
		})
	}
	roll := register.Roll{Workers: map[register.Queue][]register.Worker{}, Waits: map[register.Queue]map[int32]queuewire.Waits{}}
	roll.Unheard, _ = s.Unheard(slices.Collect(maps.Keys(answers)))
	for i, q := range queues {
		var reports []register.Report
		waits := map[int32]queuewire.Waits{}
		for node, answer := range answers {
			if r, ok := answer[i]; ok {
				reports = append(reports, r)
				waits[node] = r.Waits
			}
		}
		if len(reports) > 0 {
			roll.Workers[q] = register.Merge(reports)
			roll.Waits[q] = waits
		}
	}
	return roll
}

// Unheard returns the nodes that may have workers, beside this one and those that have answered. All the
// rest has had none for at least idle.
func (s *Service) Unheard(answered []int32) (nodes []int32, idle time.Duration) {
	idle = math.MaxInt64
	for _, n := range s.node.Image().Nodes() {
		switch since, absent := s.Presence.Absent(n.ID); {
		case n.ID == s.node.NodeID() || slices.Contains(answered, n.ID):
		case absent && !s.node.Alive(n.ID):
			idle = min(idle, since)
		default:
			nodes = append(nodes, n.ID)
		}
	}
	return nodes, idle
}

func (s *Service) answerWorkers(request []byte, reply peercall.Reply) {
	var req workersRequest
	if json.Unmarshal(request[1:], &req) != nil || slices.ContainsFunc(req.Queues, func(q []byte) bool { return len(q) < len(cluster.TopicID{}) }) {
		reply(nil, peercall.ErrMalformed)
		return
	}
	s.host.Go(func() { reply(json.Marshal(s.reportWorkers(req))) })
}

// reportWorkers returns those reports of this node that are not empty.
func (s *Service) reportWorkers(req workersRequest) map[int]register.Report {
	reports := map[int]register.Report{}
	for i, name := range req.Queues {
		q := register.Queue{Topic: [16]byte(name), Group: string(name[16:])}
		r := s.Register.Report(q, s.WallClock())
		s.addHeld(&r, q)
		if consumers := s.consumers.Load(); consumers != nil {
			r.Workers = append(r.Workers, (*consumers)(q, req.Partition)...)
		}
		for _, workers := range [][]register.Worker{r.Workers, r.Earlier} {
			for j := range workers {
				workers[j].Node = s.node.NodeID()
			}
		}
		if len(r.Workers)+len(r.Earlier)+len(r.Held)+r.Waits.ForMemory > 0 {
			reports[i] = r
		}
	}
	return reports
}

func (s *Service) addHeld(r *register.Report, q register.Queue) {
	s.Hub.EachOwner(q, r.AddHeld)
}

// Idle returns for how long this node has seen no worker of a queue but those of AMQP, or [register.InUse].
func (s *Service) Idle(q register.Queue) time.Duration {
	var r register.Report
	if s.addHeld(&r, q); len(r.Held) > 0 {
		return register.InUse
	}
	return s.Register.Idle(q)
}

// HearsMajority reports whether this node hears a majority of the metadata's voters.
func (s *Service) HearsMajority() bool { return s.node.HearsMajority() }

// Clock returns the clock that stands still with the process.
func (s *Service) Clock() *pauseclock.Clock { return &s.host.Stalls }

// WallClock returns the node's source of wall-clock time.
func (s *Service) WallClock() *clock.Clock { return s.host.Clock() }

// runRegister follows which nodes are heard from, and forgets workers that have left.
func (s *Service) runRegister() {
	for swept := time.Now(); s.host.Sleep(register.LookEvery); {
		image := s.node.Image()
		var silent []int32
		for _, n := range image.Nodes() {
			if !s.node.Alive(n.ID) {
				silent = append(silent, n.ID)
			}
		}
		if s.Presence.Look(silent, s.HearsMajority()); time.Since(swept) > register.Lately {
			swept = time.Now()
			s.Register.Sweep(func(q register.Queue) bool { return catalog.OnTopic(image, q.Topic, q.Group).Works() })
		}
	}
}
