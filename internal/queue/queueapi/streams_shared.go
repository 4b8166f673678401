package queueapi

import (
	"context"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/budget"
	"github.com/fanfold/fanfold/internal/queue"
)

// Readers of a stream that belong to the same user share work and memory. Readers at the same offset share a
// fetch, so that many consumers at the end of the stream need only one long poll. Readers within the same large
// batch share its page while any of them holds it, so that there is only one copy.

const (
	// minFetchReservation is the minimum that a read reserves before it knows the size of its page. It covers two
	// copies of a batch at the default size limit: one as fetched, and one as delivered.
	minFetchReservation = 2 << 20
	// sharePageFor is how long new readers may join a page. It is limited because the page's records may be deleted from the log.
	sharePageFor = 10 * time.Second
)

// streamUser is a user who reads a stream.
type streamUser struct {
	user  principal.Principal
	topic cluster.TopicID
}

// streamRead is what calls must have in common to share a fetch.
type streamRead struct {
	streamUser
	offset  int64
	maxWait time.Duration
	atEnd   bool
}

// streamReads holds the fetches and pages that a node's stream readers share.
type streamReads struct {
	// costs holds the memory size of each topic's last page, indexed by one byte of the topic's id.
	costs [256]atomic.Int64

	mu       sync.Mutex
	inFlight map[streamRead]*sharedRead
	pages    map[streamUser][]*heldPage // only pages that are large enough to share
}

// sharedRead is a fetch in progress. If its first caller disconnects, it fails with [Unavailable] for all callers.
type sharedRead struct {
	callers int // streamReads.mu guards it
	done    chan struct{}
	page    StreamPage
	err     error
}

// heldPage is a page in memory, from the start of its first batch.
type heldPage struct {
	StreamPage
	all     *streamReads
	of      streamUser
	room    *budget.Claim
	fetched time.Time
	readers int // streamReads.mu guards it
}

// from returns the page for a reader at an offset.
func (p *heldPage) from(offset int64) StreamPage {
	page := p.StreamPage
	page.Records = page.Records[sort.Search(len(page.Records), func(i int) bool { return page.Records[i].Offset >= offset }):]
	page.held = p
	return page
}

func (p *heldPage) leave() {
	all := p.all
	all.mu.Lock()
	defer all.mu.Unlock()
	p.readers--
	if p.readers > 0 {
		return
	}
	p.room.Release()
	all.pages[p.of] = slices.DeleteFunc(all.pages[p.of], func(other *heldPage) bool { return other == p })
	if len(all.pages[p.of]) == 0 {
		delete(all.pages, p.of)
	}
}

// hold registers a newly fetched page, and returns it for its first reader.
func (all *streamReads) hold(key streamRead, page StreamPage, room *budget.Claim) StreamPage {
	p := &heldPage{StreamPage: page, all: all, of: key.streamUser, room: room, fetched: time.Now(), readers: 1}
	if page.cost >= streamFetchBytes {
		all.mu.Lock()
		defer all.mu.Unlock()
		all.pages[p.of] = append(all.pages[p.of], p)
	}
	return p.from(key.offset)
}

// find returns another reader's page that contains the offset, if there is one.
func (all *streamReads) find(key streamRead) (none StreamPage, found bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, p := range all.pages[key.streamUser] {
		if p.Records[0].Offset <= key.offset && key.offset < p.Next && time.Since(p.fetched) < sharePageFor {
			p.readers++
			return p.from(key.offset), true
		}
	}
	return none, false
}

// join returns the fetch for a read, and whether the caller has to make it.
func (all *streamReads) join(key streamRead) (_ *sharedRead, first bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	read, found := all.inFlight[key]
	if !found {
		read = &sharedRead{done: make(chan struct{})}
		all.inFlight[key] = read
	}
	read.callers++
	return read, !found
}

// finish gives the page of a fetch to all its callers.
func (all *streamReads) finish(key streamRead, read *sharedRead) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if p := read.page.held; p != nil {
		p.readers += read.callers - 1
	}
	close(read.done)
	delete(all.inFlight, key)
}

// abandon removes a caller from a shared fetch. It returns false if the fetch has already finished, in which case
// the caller holds its page.
func (all *streamReads) abandon(key streamRead, read *sharedRead) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	read.callers--
	return all.inFlight[key] == read
}

func (s *Service) readShared(ctx context.Context, c Caller, t *cluster.Topic, key streamRead) (none StreamPage, _ error) {
	if err := s.Allow(c, Need{OpRead, Queue{Topic: t.Name}}); err != nil {
		return none, err
	}
	read, first := s.streamReads.join(key)
	if first {
		read.page, read.err = s.findOrFetchPage(ctx, c, t, key)
		s.streamReads.finish(key, read)
		return read.page, read.err
	}
	select {
	case <-read.done:
	case <-ctx.Done():
		if s.streamReads.abandon(key, read) {
			return none, classify(ctx.Err(), Unavailable)
		}
	}
	s.gate.Charge(c, queue.OpSettle, read.page.bytes)
	return read.page, read.err
}

// findOrFetchPage finds a page in memory, or reserves memory and fetches it.
func (s *Service) findOrFetchPage(ctx context.Context, c Caller, t *cluster.Topic, key streamRead) (none StreamPage, _ error) {
	all, room := &s.streamReads, s.Memory.pages.Claim(budget.Owner{User: c.Principal.Name, Part: t.Name})
	lastCost := &all.costs[t.ID[len(t.ID)-1]]
	var need int64
	if !key.atEnd {
		need = max(minFetchReservation, lastCost.Load()/4*5)
	}
	for {
		if page, found := all.find(key); found {
			room.Release()
			s.gate.Charge(c, queue.OpSettle, page.bytes)
			page.Pause = s.gate.Charge(c, queue.OpTake, 0) // throttle the caller as a fetch would
			return page, nil
		}
		if room.Bytes() < need {
			if !room.Wait(need, ctx.Done()) {
				return none, errNoMemory
			}
			continue // another reader may have fetched the page meanwhile
		}
		page, err := s.fetchPage(ctx, c, t, key.offset, key.maxWait)
		if len(page.Records) == 0 {
			room.Release()
			return page, err
		}
		lastCost.Store(page.cost)
		if room.Try(page.cost) {
			return all.hold(key, page, room), nil
		}
		need = page.cost // drop the page, and fetch it again once there is enough memory
	}
}
