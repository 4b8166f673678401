package lock

import (
	"sync"

	"github.com/fanfold/fanfold/internal/stress"
)

// Mutex is a mutual exclusion lock. The zero value is unlocked. It must not be
// copied after its first use.
type Mutex struct {
	mu    sync.Mutex
	freed *sync.Cond // made by the first goroutine that waits
	held  bool
}

var _ sync.Locker = (*Mutex)(nil)

// Lock waits until nobody holds the lock, and takes it.
func (m *Mutex) Lock() {
	stress.Lock()
	m.mu.Lock()
	defer m.mu.Unlock()
	for m.held {
		if m.freed == nil {
			m.freed = sync.NewCond(&m.mu)
		}
		m.freed.Wait()
	}
	m.held = true
}

// Unlock releases the lock. It panics if nobody holds it.
func (m *Mutex) Unlock() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.held {
		panic("lock: unlock of an unlocked mutex")
	}
	m.held = false
	if m.freed != nil {
		m.freed.Signal()
	}
}
