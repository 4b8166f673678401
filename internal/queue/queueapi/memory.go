package queueapi

import (
	"cmp"
	"context"
	"hash/maphash"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/budget"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/lease"
)

// Memory is the budget of bytes for the messages that pass a node's gateways (gateways.max.bytes).
// Each stage of a message has a fixed part. A caller waits only for a later stage than those that it
// holds, so somebody can always go on.
type Memory struct {
	Bodies      *budget.Uploads // bodies of HTTP requests, until they are answered
	LargestBody int64           // the limit for one of them, so that its decoded form and its copies fit the budget too
	Unfinished  *budget.Growing // messages of AMQP that are incomplete or not committed
	Outboxes    int64           // the limit for messages of AMQP that wait for their queues; the gateway counts them
	Decoded     *Stage          // decoded JSON, and the envelopes of SNS
	copies      *Stage          // record batches, until they are committed

	// What leaves the node has 1.5 times as much on top. Its holders wait for clients and endpoints, and for no stage.
	Pushes     *budget.Fair   // jobs whose requests are open, by queue
	takes      *budget.Budget // jobs on their way to the pushes
	pages      *budget.Fair   // pages of streams, by user and topic
	Answers    *budget.Fair   // searches, lists and large takes, until their answers are written
	keptJobs   *budget.Budget // jobs that wait for room in Answers
	Deliveries *budget.Fair   // messages for consumers of AMQP, until they are written; by queue
	Leaving    int64          // the limit for these, together with exclusive queues and direct replies of AMQP

	largeBatches *budget.Budget // one turn: see Decoder

	ReaderWaits atomic.Int64 // how often a message has waited for a slow reader
	OutboxWaits atomic.Int64 // how often a message has waited for the outboxes
}

const defaultMemory = 256 << 20

// NewMemory returns a budget of that size. 0 stands for the default.
func NewMemory(bytes int64) *Memory {
	bytes = cmp.Or(bytes, defaultMemory)
	return &Memory{
		Bodies:       budget.NewUploads(bytes / 4),
		LargestBody:  bytes / 8,
		Unfinished:   budget.NewGrowing(bytes / 4),
		Outboxes:     bytes / 8,
		Decoded:      newStage(bytes / 8),
		copies:       newStage(bytes / 4),
		Pushes:       budget.NewFair(bytes / 8 * 3),
		takes:        budget.New(bytes / 8),
		pages:        budget.NewFair(bytes / 4),
		Answers:      budget.NewFair(bytes / 4),
		keptJobs:     budget.New(bytes / 8),
		Deliveries:   budget.NewFair(bytes / 8 * 3),
		largeBatches: budget.New(1),
		Leaving:      min(bytes, 1<<50) / 2 * 3,
	}
}

// Used returns how many bytes are taken, without the outboxes, exclusive queues and direct replies.
func (m *Memory) Used() int64 {
	return m.Bodies.Used() + m.Unfinished.Used() + m.Decoded.used() + m.copies.used() + m.usedToLeave()
}

func (m *Memory) usedToLeave() int64 {
	return m.Pushes.Used() + m.takes.Used() + m.pages.Used() + m.Answers.Used() + m.keptJobs.Used() + m.Deliveries.Used()
}

// Readers returns the budget for exclusive queues and direct replies of AMQP: what the others leave. The gateway counts it.
func (m *Memory) Readers() int64 { return max(m.Leaving-m.usedToLeave(), m.Leaving/12) }

// turnWithin is how long a take keeps its turn. One that lasts longer waits for a silent leader, and must not stop the others.
const turnWithin = 250 * time.Millisecond

// TakeTurn is a Take.Turn for pushes. One record can make jobs for thousands of queues at the same moment.
func (m *Memory) TakeTurn(ctx context.Context) (end func(), _ error) {
	bytes, ok := m.takes.Acquire(lease.MaxBytes, ctx.Done())
	if !ok {
		return nil, ctx.Err()
	}
	timer := time.AfterFunc(turnWithin, func() { m.takes.Release(bytes) })
	return func() {
		if timer.Stop() {
			m.takes.Release(bytes)
		}
	}, nil
}

// Shortages returns for each part how often a caller has waited or was refused.
func (m *Memory) Shortages() map[string]func() int64 {
	return map[string]func() int64{
		"bodies": m.Bodies.Shortages, "unfinished": m.Unfinished.Waits, "outboxes": m.OutboxWaits.Load,
		"decoded": m.Decoded.waits, "copies": m.copies.waits, "readers": m.ReaderWaits.Load,
		"pushes": m.Pushes.Waits, "streams": m.pages.Waits, "answers": m.Answers.Waits, "deliveries": m.Deliveries.Waits,
		"batches": m.largeBatches.Waits,
	}
}

// Stage is a part of Memory for which callers wait in line.
type Stage struct {
	small, large *budget.Budget // small callers have a reserve, so that they do not wait behind large ones
	// One topic gets only a third of large, because it keeps its room for seconds if its leader fails.
	byTopic [64]*budget.Budget
	seed    maphash.Seed
}

// smallRoom is the most that a caller takes from the reserve.
const smallRoom = 128 << 10

func newStage(bytes int64) *Stage {
	s := &Stage{small: budget.New(bytes / 8), large: budget.New(bytes - bytes/8), seed: maphash.MakeSeed()}
	for i := range s.byTopic {
		s.byTopic[i] = budget.New(s.large.Size() / 3)
	}
	return s
}

func (s *Stage) used() int64 { return s.small.Used() + s.large.Used() }

func (s *Stage) waits() int64 {
	n := s.large.Waits()
	for _, topic := range s.byTopic {
		n += topic.Waits()
	}
	return n
}

// Room is what a caller has taken from a Stage. The zero value is empty.
type Room struct {
	stage, topic     *budget.Budget
	ofStage, ofTopic int64
}

var errNoMemory = &Error{Kind: Unavailable, Text: "the call has ended while it waited for memory (gateways.max.bytes); try again"}

// Take waits for room for a topic's messages, until ctx ends. A caller that needs more than the stage
// has passes alone. The caller must hold no other room of this stage.
func (s *Stage) Take(ctx context.Context, topic string, bytes int) (Room, error) {
	if bytes <= smallRoom {
		if n, ok := s.small.TryAcquire(int64(bytes)); ok {
			return Room{stage: s.small, ofStage: n}, nil
		}
	}
	r := Room{stage: s.large, topic: s.byTopic[maphash.String(s.seed, topic)%uint64(len(s.byTopic))]}
	var ok bool
	if r.ofTopic, ok = r.topic.Acquire(int64(bytes), ctx.Done()); ok {
		r.ofStage, ok = r.stage.Acquire(int64(bytes), ctx.Done())
	}
	if !ok {
		r.Release()
		return Room{}, errNoMemory
	}
	return r, nil
}

// Release gives the room back, and empties r.
func (r *Room) Release() {
	r.stage.Release(r.ofStage)
	r.topic.Release(r.ofTopic)
	*r = Room{}
}

// JSONCost is how many times its size any JSON takes when it is decoded into maps. Seven bytes make a map.
const JSONCost = 64

// Parked is bytes that wait on the disk.
type Parked = queue.Parked

// Park moves bytes out of memory. It returns nil if the disk cannot take them.
func (s *Service) Park(b []byte) *Parked { return inner(s).Park(b) }
