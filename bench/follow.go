package bench

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// Follower is a connection that gets records of any protocol as they come.
type Follower interface {
	// Next waits for a record. Its value is valid until the next call.
	Next() (value []byte, err error)
	// Close ends Next.
	Close() error
}

func closeAll(readers [][]Follower) {
	for _, connections := range readers {
		for _, f := range connections {
			f.Close()
		}
	}
}

// ConsumeWith is Consume over connections of any protocol: those of each reader
// get everything between them, so many records. It closes the readers.
func ConsumeWith(ctx context.Context, w Watch, readers [][]Follower, records int64) (Result, error) {
	w.begin()
	began := time.Now()
	f := follow(readers, &span{})
	err := f.await(ctx, records)
	took := time.Since(began)
	w.end()
	f.end()
	if err != nil || len(readers) == 0 {
		return Result{}, err
	}
	r := Result{Clients: len(readers), Read: &f.readers[0].sum}
	var bytes int64
	for _, one := range f.readers {
		if one.sum != *r.Read {
			return r, fmt.Errorf("readers differ: one read %v, another %v", *r.Read, one.sum)
		}
		bytes += one.bytes
	}
	r.count(records*int64(len(readers)), bytes, took)
	return r, nil
}

// following are readers at work.
type following struct {
	connections [][]Follower
	readers     []*followed
	counted     *span // of the times from due to read
	times       *Timings
	running     sync.WaitGroup
}

// followed is what the connections of one reader got.
type followed struct {
	records atomic.Int64
	failed  chan error // has room for all
	mu      sync.Mutex
	sum     Sum // final once all have ended, as is:
	bytes   int64
}

func follow(readers [][]Follower, counted *span) *following {
	f := &following{connections: readers, counted: counted, times: NewTimings()}
	for _, connections := range readers {
		one := &followed{failed: make(chan error, len(connections))}
		f.readers = append(f.readers, one)
		for _, c := range connections {
			f.running.Go(func() { one.failed <- f.read(one, c) })
		}
	}
	return f
}

// read gets records until the connection ends.
func (f *following) read(one *followed, c Follower) error {
	var sum Sum
	var bytes int64
	defer func() {
		one.mu.Lock()
		defer one.mu.Unlock()
		one.sum.Join(sum)
		one.bytes += bytes
	}()
	for {
		value, err := c.Next()
		if err != nil {
			return err
		}
		if due, ok := dueOf(value); ok && f.counted.holds(due) {
			f.times.Add(time.Since(due))
		}
		sum.Add(value)
		bytes += int64(len(value))
		one.records.Add(1)
	}
}

// end closes the connections; what the readers got is final then.
func (f *following) end() {
	closeAll(f.connections)
	f.running.Wait()
}

// await waits until every reader has this many records.
func (f *following) await(ctx context.Context, records int64) error {
	ctx, cancel := context.WithTimeout(ctx, drainWithin)
	defer cancel()
	for _, one := range f.readers {
		for one.records.Load() < records {
			select {
			case err := <-one.failed:
				return fmt.Errorf("the reader got %d records of %d: %w", one.records.Load(), records, err)
			default:
			}
			if err := pause(ctx, time.Now().Add(time.Millisecond), nil); err != nil {
				return fmt.Errorf("the reader got %d records of %d: %w", one.records.Load(), records, errors.Join(err, context.Cause(ctx)))
			}
		}
	}
	return nil
}
