package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/client"
)

// Order is what the shop publishes, as JSON.
type Order struct {
	ID    int    `json:"id"`
	Item  string `json:"item"`
	Cents int64  `json:"cents"`
	Email string `json:"email"`
}

// The tasks are commands for one service, whereas an order is an event for any number of services.
var (
	sendReceipt = client.Task[Order]{Name: "send_receipt", Queue: "mail"}
	reportSales = client.Task[struct{}]{Name: "report_sales", Queue: "reports"}
)

// shop has all services in one process. Each could be a program on a machine of its own.
type shop struct {
	client *client.Client
	tasks  *client.Tasks
	log    *slog.Logger
	cents  atomic.Int64 // sales since the last report
	total  int64        // all sales; only the ledger's handler uses it
}

// declare creates what is missing, so it is safe at each start.
func (s *shop) declare(ctx context.Context) error {
	// Two queues on one topic: each gets every order, and has dead letters of its own.
	for _, group := range []string{"inventory", "analytics"} {
		configs := map[string]string{"errors.deadletterqueue.topic.name": "dlq." + group}
		if err := s.client.CreateQueue(ctx, "orders", client.QueueOptions{Group: group, RetryFor: 8 * time.Hour, Configs: configs}); err != nil {
			return err
		}
	}
	// The queues of tasks are created on first use. The short backoff lets you watch a retry.
	s.tasks = client.NewTasks(s.client, client.TasksConfig{Queues: map[string]client.QueueOptions{"mail": {Backoff: time.Second}}})
	_, err := s.tasks.Schedule(ctx, client.Schedule{Name: "nightly-report", Cron: "0 2 * * *"}, reportSales.Prepare(struct{}{}))
	return err
}

// run places orders and works on them, until ctx ends or a service fails.
func (s *shop) run(ctx context.Context, every time.Duration) error {
	running, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var services sync.WaitGroup
	work := func(topic, group string, handler client.Handler) {
		services.Go(func() { fail(s.client.Subscribe(running, topic, handler, client.Options{Group: group})) })
	}
	// Two workers of one queue compete: each order goes to one of them.
	work("orders", "inventory", s.pack("north"))
	work("orders", "inventory", s.pack("south"))
	// A job can come twice, and a sale must count once.
	work("orders", "analytics", client.Idempotent(client.NewMemoryStore(10_000), client.Handle(s.count)))
	services.Go(func() { fail(s.keepLedger(running)) })
	sendReceipt.Handle(s.tasks, s.mail)
	reportSales.Handle(s.tasks, s.report)
	services.Go(func() { fail(s.tasks.Work(running, client.Options{})) })
	fail(s.sell(running, every))

	services.Wait() // jobs that have begun are finished
	if ctx.Err() != nil {
		return nil
	}
	return context.Cause(running)
}

// sell plays the customers. One in ten mistypes the address.
func (s *shop) sell(ctx context.Context, every time.Duration) error {
	for id := 1; ; id++ {
		order := Order{ID: id, Item: "book", Cents: 1250, Email: "customer@example.com"}
		if id%10 == 5 {
			order.Email = "customer.example.com"
		}
		m, err := client.JSON("orders", order)
		if err != nil {
			return err
		}
		if err := s.client.Publish(ctx, m); err != nil {
			return err
		}
		if _, err := sendReceipt.Enqueue(ctx, s.tasks, order); err != nil {
			return err
		}
		if id == 8 { // so that you need not wait for the night
			if _, err := s.client.Schedules().RunNow(ctx, "nightly-report"); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(every):
		}
	}
}

func (s *shop) pack(warehouse string) client.Handler {
	return client.Handle(func(_ context.Context, o Order, _ *client.Message) error {
		s.log.Info("inventory: packed", "order", o.ID, "warehouse", warehouse)
		return nil // the ack
	})
}

func (s *shop) count(_ context.Context, o Order, _ *client.Message) error {
	s.cents.Add(o.Cents)
	s.log.Info("analytics: counted", "order", o.ID)
	return nil
}

// keepLedger reads the orders as a stream, and keeps a running total. The total is only in memory, so each start
// rebuilds it by replaying the topic, and then follows the new orders in a consumer group. A second shop would share
// the partitions, and each total would then have only a part of the new orders.
func (s *shop) keepLedger(ctx context.Context) error {
	next := map[int32]int64{} // by partition
	add := client.Handle(func(_ context.Context, o Order, m *client.Message) error {
		if m.Offset < next[m.Partition] {
			return nil // the replay has counted it, or a rebalance has repeated it
		}
		next[m.Partition] = m.Offset + 1
		s.total += o.Cents
		s.log.Info("ledger: added", "order", o.ID, "total_cents", s.total)
		return nil
	})
	for m, err := range s.client.Read(ctx, "orders", time.Time{}, time.Time{}) {
		if err != nil && ctx.Err() == nil {
			return err
		}
		if m != nil {
			_ = add(ctx, m) // it fails only for a record that is not an order
		}
	}
	return s.client.SubscribeInOrder(ctx, "orders", add, client.Options{Group: "ledger"})
}

func (s *shop) mail(_ context.Context, o Order, m *client.Message) error {
	if !strings.Contains(o.Email, "@") {
		return client.Reject(fmt.Errorf("%q is no address", o.Email)) // no retry can help: a dead letter
	}
	if o.ID%10 == 3 && m.Deliveries() == 1 {
		return errors.New("the mail server is busy") // a nack: the job comes again after a backoff
	}
	s.log.Info("mail: sent", "order", o.ID, "delivery", m.Deliveries())
	return nil
}

func (s *shop) report(context.Context, struct{}, *client.Message) error {
	s.log.Info("report: sales since the last one", "cents", s.cents.Swap(0))
	return nil
}
