//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/fanfold/fanfold/bench"
)

// load is a workload's load on the turn's topic.
func (t *turn) load(l bench.Load) bench.Load {
	l.Topic = t.topic
	l.Brokers, l.Options = t.server.clients()
	l.Warmup, l.Duration = t.settings.warmup, t.settings.duration
	return l
}

// produced is what a run of Produce or Exchange measured, once it is verified.
func (t *turn) produced(r bench.Result, s *span) (measured, error) {
	m := measured{Values: sample{}, Ack: r.Ack, Verified: r.Acked}
	if s.err != nil {
		return m, fmt.Errorf("read /proc: %w", s.err)
	}
	s.into(m.Values, r.Bytes)
	m.Values[mbPerSecond], m.Values[recordsPerSecond] = r.MBPerSecond, r.RecordsPerSecond
	m.acks(r.Ack)
	return m, t.verify(t.topic, *r.Acked)
}

func (m *measured) acks(d *bench.Distribution) {
	if d != nil {
		m.Ack = d
		m.Values[ackP50], m.Values[ackP99], m.Values[ackP999] = d.P50, d.P99, d.P999
	}
}

// produce writes as fast as it goes.
func produce(t *turn) (measured, error) {
	l := t.load(bench.Load{RecordBytes: 1024, Linger: -1})
	var s *span
	s, l.Watch = watch(t.server.pids()...)
	r, err := t.server.produce(t.ctx, l)
	if err != nil {
		return measured{}, err
	}
	m, err := t.produced(r, s)
	// Without a schedule these are times in the client's own queue.
	delete(m.Values, ackP50)
	delete(m.Values, ackP99)
	delete(m.Values, ackP999)
	return m, err
}

func exchange(t *turn) (measured, error) {
	l := t.load(bench.Load{RecordBytes: 1024, Clients: 64})
	var s *span
	s, l.Watch = watch(t.server.pids()...)
	r, err := t.server.exchange(t.ctx, l)
	if err != nil {
		return measured{}, err
	}
	return t.produced(r, s)
}

// latency follows records from their writer to a reader.
func latency(t *turn) (measured, error) {
	l := t.load(bench.Load{RecordBytes: 1024, Rate: 1000})
	var s *span
	s, l.Watch = watch(t.server.pids()...)
	r, err := t.server.latency(t.ctx, l)
	if err != nil {
		return measured{}, err
	}
	return t.followed(r, s)
}

// followed is what a measurement of latency came to.
func (t *turn) followed(r bench.Result, s *span) (measured, error) {
	if s.err != nil {
		return measured{}, fmt.Errorf("read /proc: %w", s.err)
	}
	m := measured{Values: sample{}, EndToEnd: r.EndToEnd, Verified: r.Read}
	s.into(m.Values, 0)
	m.acks(r.Ack)
	m.Values[p50], m.Values[p99], m.Values[p999] = r.EndToEnd.P50, r.EndToEnd.P99, r.EndToEnd.P999
	return m, nil
}

func producers1000(t *turn) (measured, error) {
	return t.paced(bench.Load{RecordBytes: 1024, Rate: 1000, Clients: 1000})
}

// settledWarmup is for loads that touch many new things at first: partitions'
// files, connections.
const settledWarmup = 3 * time.Second

// paced writes by a schedule; what it measures is the time to acknowledge.
func (t *turn) paced(l bench.Load) (measured, error) {
	l = t.load(l)
	if !t.settings.quick {
		l.Warmup = max(l.Warmup, settledWarmup)
	}
	var s *span
	s, l.Watch = watch(t.server.pids()...)
	r, err := t.server.produce(t.ctx, l)
	if err != nil {
		return measured{}, err
	}
	return t.produced(r, s)
}

// fill writes this many bytes of 1 KiB records to a new topic.
func (t *turn) fill(topic string, bytes int64) error {
	if err := t.createTopic(topic, partitions); err != nil {
		return err
	}
	sum, err := t.write(bench.Load{Topic: topic, RecordBytes: 1024, Linger: -1, Clients: 2}, bytes, t.server.produce)
	if err != nil {
		return fmt.Errorf("fill %s: %w", t.server.name(), err)
	}
	t.kept.topic, t.kept.sum = topic, sum
	return nil
}

func (t *turn) createTopic(topic string, partitions int) error {
	return t.server.createTopic(t.ctx, t.server, topic, partitions)
}

func (t *turn) deleteTopic(topic string) error { return t.server.deleteTopic(t.ctx, t.server, topic) }

// verify reads a whole topic and fails where it does not hold exactly what was
// acknowledged.
func (t *turn) verify(topic string, acked bench.Sum) error {
	r, err := t.server.consume(t.ctx, bench.Reading{Brokers: t.server.seeds(), Topic: topic})
	if err != nil {
		return fmt.Errorf("read %s back: %w", topic, err)
	}
	if *r.Read != acked {
		return fmt.Errorf("%s holds %v, but acknowledged were %v", topic, *r.Read, acked)
	}
	return nil
}

// write writes so many bytes, or a little more, in one of the protocol's ways.
func (t *turn) write(l bench.Load, bytes int64, how func(context.Context, bench.Load) (bench.Result, error)) (bench.Sum, error) {
	var live bench.Live
	done := make(chan struct{})
	var watching sync.WaitGroup
	stop := make(chan struct{})
	watching.Go(func() {
		ticker := time.NewTicker(5 * time.Millisecond)
		defer ticker.Stop()
		for live.Bytes.Load() < bytes {
			select {
			case <-ticker.C:
			case <-stop:
				return
			}
		}
		close(done)
	})
	l.Brokers, l.Duration, l.Watch = t.server.seeds(), time.Hour, bench.Watch{Live: &live, Done: done}
	r, err := how(t.ctx, l)
	close(stop)
	watching.Wait()
	if err != nil {
		return bench.Sum{}, err
	}
	return *r.Acked, nil
}

func fillForReaders(t *turn) error { return t.fill("read", t.settings.readBytes) }

// consumeFromDisk reads everything that was filled in.
func consumeFromDisk(t *turn) (measured, error) {
	if err := evict(t.server.dir); err != nil {
		return measured{}, fmt.Errorf("drop files from the page cache: %w", err)
	}
	return t.consumed(func(w bench.Watch) (bench.Result, error) {
		return t.server.consume(t.ctx, bench.Reading{Brokers: t.server.seeds(), Topic: t.kept.topic, Readers: 1, Watch: w})
	})
}

// consumed is what reading everything that was filled in came to.
func (t *turn) consumed(read func(w bench.Watch) (bench.Result, error)) (measured, error) {
	s, w := watch(t.server.pids()...)
	r, err := read(w)
	if err != nil {
		return measured{}, err
	}
	if *r.Read != t.kept.sum {
		return measured{}, fmt.Errorf("read %v, but acknowledged were %v", r.Read, t.kept.sum)
	}
	m := measured{Values: sample{}, Verified: r.Read}
	s.into(m.Values, r.Bytes)
	delete(m.Values, writtenRatio)
	m.Values[mbPerSecond] = r.MBPerSecond
	return m, s.err
}

// recoveryRate is the load under which a server is killed, in records a second.
const recoveryRate = 50_000_000 / 1024

func fillForRecovery(t *turn) error {
	if err := t.server.start(t.ctx); err != nil {
		return err
	}
	// An orderly stop, so that only what is written afterwards may need a recovery.
	if err := errors.Join(t.fill("full", t.settings.fillBytes), t.createTopic("first", partitions), t.server.stop()); err != nil {
		return err
	}
	return t.server.start(t.ctx)
}

// startTo measures from the start of the process to its first acknowledgement.
func (t *turn) startTo(topic string) (measured, error) {
	m := measured{Values: sample{}}
	unix.Sync()
	began := time.Now()
	if err := t.server.launch(); err != nil {
		return m, err
	}
	if err := t.server.firstAck(t.ctx, t.server.address, topic, 0); err != nil {
		return m, fmt.Errorf("%w; the output of %s ends:\n%s", err, t.server.name(), t.server.tail())
	}
	m.Values[firstAck] = float64(time.Since(began).Microseconds()) / 1000
	for p := int32(1); p < partitions; p++ {
		if err := t.server.firstAck(t.ctx, t.server.address, topic, p); err != nil {
			return m, err
		}
	}
	m.Values[allAcks] = milliseconds(time.Since(began))
	u, err := usageOf(t.server.pids()...)
	m.Values[peakMiB], m.Values[residentMiB] = float64(u.peak)/mib, float64(u.resident)/mib
	return m, err
}

// recoverFull kills a server while clients write to it. What was acknowledged
// long before is verified; what hung in the air when it died may be there or
// not.
func recoverFull(t *turn) (measured, error) {
	topic := fmt.Sprintf("killed-%d", t.round)
	if err := t.createTopic(topic, partitions); err != nil {
		return measured{}, errors.Join(err, t.server.kill())
	}
	var killed error
	l := t.load(bench.Load{RecordBytes: 1024, Rate: recoveryRate, Linger: -1})
	l.Topic, l.Warmup = topic, 0
	done := make(chan struct{})
	l.Watch = bench.Watch{Done: done}
	var killing sync.WaitGroup
	killing.Go(func() {
		time.Sleep(t.settings.duration / 2)
		killed = t.server.kill()
		close(done)
	})
	short, cancel := context.WithTimeout(t.ctx, t.settings.duration)
	_, _ = t.server.produce(short, l) // it fails: its broker is killed
	cancel()
	killing.Wait()
	if killed != nil {
		return measured{}, killed
	}
	m, err := t.startTo("first")
	if err == nil {
		err = t.verifyKept(&m)
	}
	return m, err
}

// verifyKept reads back what was filled in; after the last round only, because
// it is much.
func (t *turn) verifyKept(m *measured) error {
	if t.round < t.settings.runs {
		return nil
	}
	m.Verified = &t.kept.sum
	return t.verify(t.kept.topic, t.kept.sum)
}
