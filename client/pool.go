package client

import "sync"

// pool runs workers while there are messages, up to a limit. Each one that finds more messages
// than its own starts the next. So fast handlers use few goroutines, and slow ones soon have all.
type pool struct {
	ready *buffer
	limit int
	work  func(*worker, *Message)
	wg    sync.WaitGroup

	mu struct {
		sync.Mutex
		running  int
		resting  []*worker // of goroutines that have ended
		starting bool      // the last one has not looked for messages yet
	}
}

// more says that there are messages.
func (p *pool) more() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.start()
}

// start starts a worker if there may be one. The caller holds mu.
func (p *pool) start() {
	if !p.mu.starting && p.mu.running < p.limit {
		p.mu.starting = true
		p.mu.running++
		var w *worker
		if n := len(p.mu.resting); n > 0 {
			w, p.mu.resting = p.mu.resting[n-1], p.mu.resting[:n-1]
		} else {
			w = new(worker)
		}
		p.wg.Go(func() { p.run(w) })
	}
}

// run works until there are no messages.
func (p *pool) run(w *worker) {
	idle := false
	defer func() {
		if !idle { // a handler has ended the goroutine
			p.mu.Lock()
			defer p.mu.Unlock()
			p.rest(w)
			p.start()
		}
	}()
	for d := p.claim(w, true); d != nil; d = p.claim(w, false) {
		for m := d.take(); m != nil; m = d.take() {
			p.work(w, m)
		}
	}
	idle = true
}

// claim returns messages for a worker. If there are none, the worker has to end.
func (p *pool) claim(w *worker, first bool) *delivery {
	p.mu.Lock()
	defer p.mu.Unlock()
	if first {
		p.mu.starting = false
	}
	d, more := p.ready.claim()
	if d == nil {
		p.rest(w)
	} else if more {
		p.start()
	}
	return d
}

// rest notes that a worker has ended. The caller holds mu.
func (p *pool) rest(w *worker) {
	p.mu.running--
	p.mu.resting = append(p.mu.resting, w)
}

// reserve takes the place of one worker for a handler that runs outside the pool. It returns false if none is free.
func (p *pool) reserve() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.running >= p.limit {
		return false
	}
	p.mu.running++
	return true
}

// unreserve undoes reserve.
func (p *pool) unreserve() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.running--
	p.start()
}
