package objectstore

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

// Patience is how long a Patient store repeats a request.
const Patience = time.Minute

var patientBackoff = wait.Backoff{First: 500 * time.Millisecond, Max: 5 * time.Second}

// passingError is a failure that a later attempt may not have.
type passingError struct {
	error
	answered bool // the store has said that it is busy
}

func (e passingError) Unwrap() error { return e.error }

// patient is for a command, whose whole work would end at one failure. A broker repeats its work by itself.
type patient struct {
	Store
	waits   func(error)
	reached atomic.Bool // until then, no answer probably means a wrong address
	waiting atomic.Bool
}

// Patient returns a store that waits while another one is busy or away. It calls waits when that begins.
func Patient(s Store, waits func(error)) Store { return &patient{Store: s, waits: waits} }

func (p *patient) repeat(ctx context.Context, request func() error) error {
	var end time.Time
	for failures := 0; ; failures++ {
		err := request()
		if failures == 0 { // a request that has stalled gets another attempt too
			end = time.Now().Add(Patience)
		}
		if err == nil {
			p.reached.Store(true)
			p.waiting.Store(false)
		}
		passing, ok := errors.AsType[passingError](err)
		if !ok || !passing.answered && !p.reached.Load() || time.Now().After(end) || ctx.Err() != nil {
			return err
		}
		if !p.waiting.Swap(true) {
			p.waits(err)
		}
		wait.For(ctx, patientBackoff.Pause(failures))
	}
}

// Put uses Ensure, because an attempt whose answer was lost may have written the object.
func (p *patient) Put(ctx context.Context, key string, data []byte) error {
	return p.repeat(ctx, func() error { return Ensure(ctx, p.Store, key, data) })
}

func (p *patient) Get(ctx context.Context, key string, into []byte) error {
	return p.repeat(ctx, func() error { return p.Store.Get(ctx, key, into) })
}

func (p *patient) Delete(ctx context.Context, key string) error {
	return p.repeat(ctx, func() error { return p.Store.Delete(ctx, key) })
}

func (p *patient) List(ctx context.Context, dir string) (all []Info, _ error) {
	err := p.repeat(ctx, func() (err error) {
		all, err = p.Store.List(ctx, dir)
		return err
	})
	return all, err
}
