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

// Memory is the memory budget for the messages that pass through a node's gateways (gateways.max.bytes). Each
// processing stage has a fixed part of it. To prevent deadlocks, a caller may wait only for a later stage than
// those in which it holds memory.
type Memory struct {
	Bodies      *budget.Uploads // bodies of HTTP requests, until they are answered
	LargestBody int64           // the size limit of one body, so that its decoded form and its copies fit the budget too
	Unfinished  *budget.Growing // AMQP messages that are incomplete or not committed
	Outboxes    int64           // the limit for AMQP messages that wait for their queues; the gateway counts them
	Decoded     *Stage          // decoded JSON, and SNS envelopes
	copies      *Stage          // record batches, until they are committed

	// Outgoing data has an additional budget, 1.5 times as large. Its holders wait only for clients and endpoints,
	// never for a stage.
	Pushes     *budget.Fair   // jobs whose push requests are in flight, by queue
	takes      *budget.Budget // jobs that are being taken for pushes
	pages      *budget.Fair   // pages of streams, by user and topic
	Answers    *budget.Fair   // searches, lists and large takes, until their responses are written
	keptJobs   *budget.Budget // jobs that wait for memory in Answers
	Deliveries *budget.Fair   // messages for AMQP consumers, until they are written; by queue
	Leaving    int64          // the limit for all outgoing data, including AMQP exclusive queues and direct replies

	largeBatches *budget.Budget // a single slot; see Decoder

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
	return m.Bodies.Used() + m.Unfinished.Used() + m.Decoded.used() + m.copies.used() + m.outgoingBytes()
}

func (m *Memory) outgoingBytes() int64 {
	return m.Pushes.Used() + m.takes.Used() + m.pages.Used() + m.Answers.Used() + m.keptJobs.Used() + m.Deliveries.Used()
}

// Readers returns the budget for AMQP exclusive queues and direct replies, which is the unused part of Leaving.
// The gateway tracks its use.
func (m *Memory) Readers() int64 { return max(m.Leaving-m.outgoingBytes(), m.Leaving/12) }

// maxTakeTurn is the longest that a take keeps its reservation. A slower take is waiting for an unresponsive
// leader, and must not block other takes.
const maxTakeTurn = 250 * time.Millisecond

// TakeTurn is the Take.Turn of pushes. It limits concurrent takes, because one record can become a job in
// thousands of queues at once.
func (m *Memory) TakeTurn(ctx context.Context) (end func(), _ error) {
	bytes, ok := m.takes.Acquire(lease.MaxBytes, ctx.Done())
	if !ok {
		return nil, ctx.Err()
	}
	timer := time.AfterFunc(maxTakeTurn, func() { m.takes.Release(bytes) })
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
	small, large *budget.Budget // small requests have their own budget, so that they do not wait behind large ones
	// byTopic limits each topic to a third of large, because a topic whose leader fails holds its memory for seconds.
	byTopic [64]*budget.Budget
	seed    maphash.Seed
}

// maxSmallReservation is the largest request that may use Stage.small.
const maxSmallReservation = 128 << 10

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

// Room is memory reserved from a Stage. The zero value is empty.
type Room struct {
	stage, topic     *budget.Budget
	ofStage, ofTopic int64
}

var errNoMemory = &Error{Kind: Unavailable, Text: "the call has ended while it waited for memory (gateways.max.bytes); try again"}

// Take reserves memory for a topic's messages, and waits for it until ctx ends. A request that is larger than the
// whole stage is admitted alone. The caller must hold no other reservation in this stage.
func (s *Stage) Take(ctx context.Context, topic string, bytes int) (Room, error) {
	if bytes <= maxSmallReservation {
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

// Release frees the reservation, and resets r.
func (r *Room) Release() {
	r.stage.Release(r.ofStage)
	r.topic.Release(r.ofTopic)
	*r = Room{}
}

// JSONCost is the worst-case memory of JSON that is decoded into maps, as a multiple of its size. Seven bytes of
// input are enough to allocate a map.
const JSONCost = 64

// Parked is data that has been moved to disk temporarily.
type Parked = queue.Parked

// Park moves b to disk. It returns nil if the data cannot be written.
func (s *Service) Park(b []byte) *Parked { return s.queues.Park(b) }
