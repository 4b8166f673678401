package queueapi

import (
	"cmp"
	"context"
	"hash/maphash"
	"sync/atomic"

	"github.com/fanfold/fanfold/internal/budget"
)

// Memory is the budget of bytes for the messages that arrive at a node's gateways (gateways.max.bytes).
// Each stage of a message has a fixed part. A caller waits only for a later stage than those that it
// holds, so somebody can always go on.
type Memory struct {
	Bodies     *budget.Uploads // bodies of HTTP requests, until they are answered
	Unfinished *budget.Growing // messages of AMQP that are incomplete or not committed
	Outboxes   int64           // the limit for messages of AMQP that wait for their queues; the gateway counts them
	Decoded    *Stage          // decoded JSON, and the envelopes of SNS
	copies     *Stage          // record batches, until they are committed
	// Readers is the budget for exclusive queues and direct replies of AMQP. It comes on top, and the gateway counts it.
	Readers int64

	ReaderWaits atomic.Int64 // how often a message has waited for a slow reader
	OutboxWaits atomic.Int64 // how often a message has waited for the outboxes
}

const defaultMemory = 256 << 20

// NewMemory returns a budget of that size. 0 stands for the default.
func NewMemory(bytes int64) *Memory {
	bytes = cmp.Or(bytes, defaultMemory)
	return &Memory{
		Bodies:     budget.NewUploads(bytes / 4),
		Unfinished: budget.NewGrowing(bytes / 4),
		Outboxes:   bytes / 8,
		Readers:    min(bytes, 1<<50) / 2 * 3,
		Decoded:    newStage(bytes / 8),
		copies:     newStage(bytes / 4),
	}
}

// Used returns how many bytes are taken, without the outboxes and the readers.
func (m *Memory) Used() int64 {
	return m.Bodies.Used() + m.Unfinished.Used() + m.Decoded.used() + m.copies.used()
}

// Shortages returns for each part how often a caller has waited or was refused.
func (m *Memory) Shortages() map[string]func() int64 {
	return map[string]func() int64{
		"bodies": m.Bodies.Shortages, "unfinished": m.Unfinished.Waits, "outboxes": m.OutboxWaits.Load,
		"decoded": m.Decoded.waits, "copies": m.copies.waits, "readers": m.ReaderWaits.Load,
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
