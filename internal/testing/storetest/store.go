package storetest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/wait"
)

// Request is one call of the store.
type Request struct {
	Verb string // PUT, GET, LIST or DELETE
	Key  string // or directory
}

// Fault stands between a caller and the store, and returns the answer. The request takes effect when do is called. Except
// for GET and LIST, that may be after the answer.
type Fault func(ctx context.Context, r Request, do func() error) error

// ErrSlowDown is the error of Fail.
var ErrSlowDown = errors.New("503 SlowDown")

// Fail refuses all requests.
func Fail(context.Context, Request, func() error) error { return ErrSlowDown }

// Hang answers no request.
func Hang(ctx context.Context, _ Request, _ func() error) error {
	<-ctx.Done()
	return ctx.Err()
}

// Delay lets each request take that long.
func Delay(d time.Duration) Fault {
	return func(ctx context.Context, _ Request, do func() error) error {
		if !wait.For(ctx, d) {
			return ctx.Err()
		}
		return do()
	}
}

// Store implements objectstore.Store. The nodes of a cluster can share one.
type Store struct {
	mu struct {
		sync.Mutex
		objects map[string][]byte
		fault   Fault
	}
}

// New returns an empty store without faults.
func New() *Store {
	s := &Store{}
	s.mu.objects = map[string][]byte{}
	return s
}

// SetFault holds for the requests that begin from now on. nil means none.
func (s *Store) SetFault(f Fault) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.fault = f
}

// Objects returns what the store has, past any fault. The bytes must not be changed.
func (s *Store) Objects() map[string][]byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.mu.objects)
}

func (s *Store) request(ctx context.Context, r Request, effect func(objects map[string][]byte) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	do := func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		return effect(s.mu.objects)
	}
	s.mu.Lock()
	fault := s.mu.fault
	s.mu.Unlock()
	if fault == nil {
		return do()
	}
	return fault(ctx, r, do)
}

// Put implements objectstore.Store.
func (s *Store) Put(ctx context.Context, key string, data []byte) error {
	data = slices.Clone(data)
	return s.request(ctx, Request{"PUT", key}, func(objects map[string][]byte) error {
		objects[key] = data
		return nil
	})
}

// Get implements objectstore.Store.
func (s *Store) Get(ctx context.Context, key string, into []byte) error {
	return s.request(ctx, Request{"GET", key}, func(objects map[string][]byte) error {
		data, ok := objects[key]
		if !ok {
			return fmt.Errorf("object %s %w", key, objectstore.ErrMissing)
		}
		if len(data) != len(into) {
			return fmt.Errorf("object %s %w: it has %d bytes", key, objectstore.ErrDamaged, len(data))
		}
		copy(into, data)
		return nil
	})
}

// Delete implements objectstore.Store.
func (s *Store) Delete(ctx context.Context, key string) error {
	return s.request(ctx, Request{"DELETE", key}, func(objects map[string][]byte) error {
		delete(objects, key)
		return nil
	})
}

// DeleteAll implements objectstore.Store.
func (s *Store) DeleteAll(ctx context.Context, dir string) error {
	return s.request(ctx, Request{"DELETE", dir}, func(objects map[string][]byte) error {
		maps.DeleteFunc(objects, func(key string, _ []byte) bool { return strings.HasPrefix(key, dir+"/") })
		return nil
	})
}

// List implements objectstore.Store, without the times of the objects.
func (s *Store) List(ctx context.Context, dir string) (all []objectstore.Info, _ error) {
	err := s.request(ctx, Request{"LIST", dir}, func(objects map[string][]byte) error {
		for key, data := range objects {
			if path.Dir(key) == dir {
				all = append(all, objectstore.Info{Key: key, Bytes: int64(len(data))})
			}
		}
		return nil
	})
	return all, err
}

func (s *Store) String() string { return "the store in memory" }

// Close does nothing, because other nodes go on with the store.
func (s *Store) Close() {}
