//go:build linux

package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/bench"
	"github.com/fanfold/fanfold/internal/wait"
)

// natsWindow is how many messages of a connection wait for their
// acknowledgements: what NATS's own client allows at most.
const natsWindow = 4000

// natsPipeline publishes to streams in turn without waiting for each
// acknowledgement: what a client does that wants throughput. Its Exchange
// returns when the message is in line and the window has room; Close waits for
// all acknowledgements.
type natsPipeline struct {
	*natsConn
	subjects []string
	sent     int
	eager    bool // each message goes out at once
	w        *bufio.Writer
	slots    chan struct{} // one for each message in flight
	failed   chan error    // capacity 1: why no more acknowledgements come
	reading  sync.WaitGroup
}

func newNATSPipeline(c *natsConn, subjects []string, eager bool) (bench.Exchanger, error) {
	if err := c.conn.SetDeadline(time.Time{}); err != nil {
		return nil, err
	}
	c.pong = new(atomic.Bool)
	p := &natsPipeline{
		natsConn: c, subjects: subjects, eager: eager, w: bufio.NewWriterSize(c.conn, 64<<10),
		slots: make(chan struct{}, natsWindow), failed: make(chan error, 1),
	}
	p.reading.Go(func() { p.failed <- p.readAcks() })
	return p, nil
}

// readAcks frees a slot for each acknowledgement until the connection ends.
func (p *natsPipeline) readAcks() error {
	for {
		m, err := p.message()
		if err != nil {
			return err
		}
		if !bytes.Contains(m.payload, []byte(`"seq":`)) {
			return fmt.Errorf("JetStream refused a record: %s", m.payload)
		}
		<-p.slots
	}
}

func (p *natsPipeline) Exchange(value []byte) error {
	if err := p.takeSlot(); err != nil {
		return err
	}
	subject := p.subjects[p.sent%len(p.subjects)]
	p.sent++
	p.out = p.out[:0]
	if p.pong.Swap(false) {
		p.out = append(p.out, pong...)
	}
	p.out = append(append(append(p.out, "PUB "...), subject...), ' ')
	p.out = append(append(p.out, p.inbox...), ' ')
	p.out = append(strconv.AppendInt(p.out, int64(len(value)), 10), "\r\n"...)
	_, err1 := p.w.Write(p.out)
	_, err2 := p.w.Write(value)
	_, err3 := io.WriteString(p.w, "\r\n")
	if err := errors.Join(err1, err2, err3); err != nil || !p.eager {
		return err
	}
	return p.w.Flush()
}

// takeSlot waits for room in the window; what is buffered goes out before.
func (p *natsPipeline) takeSlot() error {
	select {
	case p.slots <- struct{}{}:
		return nil
	default:
	}
	if err := p.w.Flush(); err != nil {
		return err
	}
	timer := time.NewTimer(natsWithin)
	defer timer.Stop()
	select {
	case p.slots <- struct{}{}:
		return nil
	case err := <-p.failed:
		p.failed <- err
		return err
	case <-timer.C:
		return errors.New("JetStream acknowledges nothing")
	}
}

func (p *natsPipeline) Close() error {
	var err error
	for range natsWindow { // all are free again
		if err = p.takeSlot(); err != nil {
			break
		}
	}
	err = errors.Join(err, p.conn.Close())
	p.reading.Wait()
	return err
}

// produce sends from each client over one connection, without waiting for each
// acknowledgement; many clients that send at a rate do wait.
func (n *natsServer) produce(ctx context.Context, l bench.Load) (bench.Result, error) {
	if l.Rate > 0 && l.Clients > 1 {
		return n.exchange(ctx, l)
	}
	r, err := bench.ExchangeWith(ctx, l, n.pipelines(l, false))
	r.Ack = nil // times until a record is in line
	return r, err
}

func (n *natsServer) pipelines(l bench.Load, eager bool) func(ctx context.Context, number int) (bench.Exchanger, error) {
	return func(ctx context.Context, _ int) (bench.Exchanger, error) {
		c, err := dialNATS(ctx, l.Brokers[0])
		if err != nil {
			return nil, err
		}
		return newNATSPipeline(c, streamsOf(l.Topic, n.streams[l.Topic]), eager)
	}
}

func (n *natsServer) exchange(ctx context.Context, l bench.Load) (bench.Result, error) {
	dial, err := n.exchangers(ctx, l)
	if err != nil {
		return bench.Result{}, err
	}
	return bench.ExchangeWith(ctx, l, dial)
}

func (n *natsServer) exchangers(_ context.Context, l bench.Load) (dialExchanger, error) {
	streams := streamsOf(l.Topic, n.streams[l.Topic])
	return func(ctx context.Context, number int) (bench.Exchanger, error) {
		c, err := dialNATS(ctx, l.Brokers[0])
		if err != nil {
			return nil, err
		}
		return natsExchanger{c, streams[number%len(streams)]}, nil
	}, nil
}

// latency has one connection publish on time, without waiting for
// acknowledgements, while others follow the streams.
func (n *natsServer) latency(ctx context.Context, l bench.Load) (bench.Result, error) {
	following, err := n.follow(ctx, l.Brokers[0], l.Topic, fromEnd, 1)
	if err != nil {
		return bench.Result{}, err
	}
	r, err := bench.LatencyWith(ctx, l, n.pipelines(l, true), following)
	r.Ack = nil
	return r, err
}

// follow connects readers, each with a connection for each stream: the server cuts
// off one that falls behind with several.
func (n *natsServer) follow(ctx context.Context, address, topic, from string, readers int) ([][]bench.Follower, error) {
	all := make([][]bench.Follower, readers)
	for i := range all {
		for _, stream := range streamsOf(topic, n.streams[topic]) {
			f, err := followStream(ctx, address, stream, from)
			if err != nil {
				for _, connections := range all {
					for _, c := range connections {
						c.Close()
					}
				}
				return nil, err
			}
			all[i] = append(all[i], f)
		}
	}
	return all, nil
}

// consume reads what the streams hold.
func (n *natsServer) consume(ctx context.Context, r bench.Reading) (bench.Result, error) {
	address := r.Brokers[0]
	records, err := recordsIn(ctx, address, streamsOf(r.Topic, n.streams[r.Topic]))
	if err != nil {
		return bench.Result{}, err
	}
	readers, err := n.follow(ctx, address, r.Topic, fromStart, max(r.Readers, 1))
	if err != nil {
		return bench.Result{}, err
	}
	return bench.ConsumeWith(ctx, r.Watch, readers, records)
}

// firstAck writes to a stream, as soon as it can.
func (n *natsServer) firstAck(ctx context.Context, address, topic string, partition int32) error {
	value := make([]byte, 100)
	for {
		err := n.tryFirst(ctx, address, topic, partition, value)
		if err == nil {
			return nil
		}
		if !wait.For(ctx, 2*time.Millisecond) {
			return fmt.Errorf("no acknowledgement: %w; the last attempt: %w", ctx.Err(), err)
		}
	}
}

func (n *natsServer) tryFirst(ctx context.Context, address, topic string, partition int32, value []byte) error {
	c, err := dialNATS(ctx, address)
	if err != nil {
		return err
	}
	defer c.Close()
	stream := streamsOf(topic, int(partition)+1)[partition]
	return natsExchanger{c, stream}.Exchange(value)
}
