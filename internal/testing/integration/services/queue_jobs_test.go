//go:build ci || processes

package services_test

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/server"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/servertest"
	"github.com/fanfold/fanfold/protocol/record"
)

var (
	anybody = queueapi.Caller{Principal: principal.Anonymous, Listener: "test"}
	q       = queueapi.Queue{Topic: "q", Group: "q"}
)

func wantKind(t *testing.T, err error, kind queueapi.Kind) {
	t.Helper()
	if e, ok := errors.AsType[*queueapi.Error](err); !ok || e.Kind != kind {
		t.Errorf("the error is %#v; want one of the kind %s", err, kind)
	}
}

// startWithQueue starts a node on loopback with the queue q.
func startWithQueue(t testing.TB) *server.Server {
	t.Helper()
	s := servertest.Start(t, servertest.Config(t, nil))
	_, err := s.Queues.Create(t.Context(), anybody, queuewire.Spec{Queue: q})
	must(t, err)
	return s.Server
}

func TestFirstTakesStoreOneReceiptKey(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, queuewire.Spec{}, func(g *queueRig) {
		const takes = 200
		before := g.Node(g.node).Local().Image()
		if before.ReceiptKey() != "" {
			g.T.Fatal("the cluster has a key before its first take")
		}
		var all sync.WaitGroup
		errs := make([]error, takes)
		for i := range takes {
			all.Go(func() { _, errs[i] = g.service().Take(g.T.Context(), anybody, q, queueapi.Take{Max: 1}) })
		}
		all.Wait()
		g.Must(errors.Join(errs...))
		if entries := g.Node(g.node).Local().Image().Index() - before.Index(); entries > takes/10 {
			g.T.Errorf("%d takes have added %d entries to the metadata", takes, entries)
		}
	})
}

func TestLimitOfLongPolls(t *testing.T) {
	longtest.FromCI(t, "it starts as many long polls as a node allows")
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
		take := func(ctx context.Context, wait time.Duration) error {
			_, err := g.service().Take(ctx, anybody, q, queueapi.Take{Max: 1, Wait: wait})
			return err
		}
		ctx, cancel := context.WithCancel(g.T.Context())
		var polls sync.WaitGroup
		defer polls.Wait()
		defer cancel()
		for range queueapi.MaxWaiting - 1 {
			polls.Go(func() {
				if err := take(ctx, queueapi.MaxWait); ctx.Err() == nil {
					g.T.Errorf("a long poll has ended early: %v", err)
				}
			})
		}
		for range 2 { // a poll that has ended or was refused counts no more
			var last error
			var one sync.WaitGroup
			one.Go(func() { last = take(ctx, time.Second) })
			synctest.Wait()
			wantKind(g.T, take(ctx, queueapi.MaxWait), queueapi.Throttled)
			g.Must(take(ctx, 0))
			one.Wait()
			g.Must(last)
		}
	})
}

func TestRewindWaitsForLeases(t *testing.T) {
	t.Parallel()
	s := startWithQueue(t)
	gate := s.Broker.Gate(queue.Internal{})
	client, err := admin.Connect(t.Context(), admin.Options{
		Brokers: []string{queue.ThisNode}, Timeout: time.Minute, Version: "test",
		Dial: func(_ context.Context, _, address string) (net.Conn, error) { return gate.Dial(anybody, address) },
	})
	must(t, err)
	defer client.Close()
	_, err = s.Queues.Publish(t.Context(), anybody, q.Topic, []queueapi.Message{{}})
	must(t, err)
	jobs, err := s.Queues.Take(t.Context(), anybody, q, queueapi.Take{Max: 1, Wait: queueapi.MaxWait, Visibility: time.Hour})
	must(t, err)
	rewind := admin.Rewind{Queue: q, To: admin.Position{Kind: admin.AtBeginning}}
	if _, err := rewind.Run(t.Context(), client); err == nil {
		t.Error("the rewind has taken a job from its worker")
	}
	errs, err := s.Queues.Settle(t.Context(), anybody, q, []string{jobs[0].Receipt}, queueapi.Outcome{Verdict: queueapi.Ack})
	must(t, errors.Join(append(errs, err)...))
	_, err = rewind.Run(t.Context(), client)
	must(t, err)
}

// A caller must not be told to try again.
func TestReadOfUndecodableBatch(t *testing.T) {
	t.Parallel()
	s := startWithQueue(t)
	b, err := record.NewBuilder(record.None, 0)
	must(t, err)
	b.Append(time.Now().UnixMilli(), nil, []byte("not compressed"), nil)
	batch, err := b.Build(nil)
	must(t, err)
	const checksumAt, attributesAt = 17, 21
	batch[attributesAt+1] |= byte(record.Gzip)
	binary.BigEndian.PutUint32(batch[checksumAt:], crc32.Checksum(batch[attributesAt:], crc32.MakeTable(crc32.Castagnoli)))
	_, err = s.Broker.Queues(queue.Internal{}).Publish(t.Context(), peercall.PublishRequest{Key: peercall.Key{Topic: s.Node.Image().Topic(q.Topic).ID}, Batch: batch})
	must(t, err)
	_, err = s.Admin.Read(t.Context(), anybody, q.Topic, 0, 0, 1)
	wantKind(t, err, queueapi.Conflict)
}
