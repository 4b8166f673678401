// Command go carries out a libraries.Plan with the library for Go.
package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/interop/libraries"
)

const pause = 100 * time.Millisecond

type driver struct {
	libraries.Plan
	client *client.Client
	tasks  *client.Tasks
}

func main() {
	if err := run(); err != nil {
		fmt.Println("error", err)
		os.Exit(1)
	}
}

func run() error {
	var d driver
	if err := json.Unmarshal([]byte(os.Args[1]), &d.Plan); err != nil {
		return err
	}
	if err := d.connect(); err != nil {
		return err
	}
	defer d.client.Close()
	d.tasks = client.NewTasks(d.client, client.TasksConfig{Outbox: client.Outbox{Table: d.Table}})
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	ctx = propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{"traceparent": d.Traceparent})
	options := client.Options{Group: d.Group, Concurrency: d.Concurrency, BatchSize: 10, Grace: time.Duration(d.GraceMillis) * time.Millisecond}
	if d.Middleware {
		options.Middleware = []client.Middleware{middleware("outer"), middleware("inner")}
	}
	switch d.Verb {
	case libraries.Manage:
		return d.manage(ctx)
	case libraries.Wait:
		return d.waitForJobs(ctx)
	case libraries.Inspect:
		return d.client.Subscribe(ctx, d.Queue, inspect, options)
	case libraries.Forward:
		return d.client.Subscribe(ctx, d.Queue, d.forward, options)
	case libraries.Declare:
		return d.declare(ctx)
	case libraries.Publish:
		return d.publish(ctx)
	case libraries.PublishBatch:
		d.publishBatch(ctx)
		return nil
	case libraries.PublishTx:
		return d.publishTx(ctx)
	case libraries.EnqueueBatch:
		return d.enqueueBatch(ctx)
	case libraries.ScheduleTask:
		return d.scheduleTask(ctx)
	case libraries.Stream:
		return d.stream(ctx)
	case libraries.WorkBatches:
		return d.client.SubscribeBatch(ctx, d.Queue, handleBatch, options)
	}
	if d.TaskName != "" {
		d.task(libraries.Message{}).Handle(d.tasks, handle)
		return d.tasks.Work(ctx, options)
	}
	return d.client.Subscribe(ctx, d.Queue, client.Handle(handle), options)
}

func (d *driver) connect() error {
	ca, err := os.ReadFile(d.CA)
	if err != nil {
		return err
	}
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(ca)
	config := client.Config{Brokers: d.Brokers, TLS: &tls.Config{RootCAs: trusted}, User: d.User, Password: d.Password, Tracer: noop.NewTracerProvider()}
	if d.PasswordFile != "" {
		config.Password = ""
		config.PasswordFile = d.PasswordFile
	}
	if d.Token != "" {
		config.Options = []kgo.Opt{kgo.SASL(oauth.Auth{Token: d.Token}.AsMechanism())}
	}
	d.client, err = client.New(config)
	return err
}

func (d *driver) declare(ctx context.Context) error {
	if err := d.client.CreateQueue(ctx, d.Queue, client.QueueOptions{Group: d.Group, Priorities: true, DedupWindow: time.Hour, RetryFor: time.Hour}); err != nil {
		return err
	}
	depth, err := d.client.Depth(ctx, d.Queue, d.Group)
	fmt.Println("depth", depth.Ready, depth.Locked)
	return err
}

func (d *driver) message(from libraries.Message) client.Message {
	m := client.Message{Topic: d.Queue, Value: append(from.Bytes, from.Text...)}
	if from.Task != nil {
		m, _ = client.JSON(d.Queue, from.Task) // it has only strings
	}
	if from.Key != "" {
		m.Key = []byte(from.Key)
	}
	m.ID = from.ID
	m.Delay = time.Duration(from.DelaySeconds) * time.Second
	m.Priority = from.Priority
	return m
}

func (d *driver) publish(ctx context.Context) error {
	for _, m := range d.Messages {
		if err := d.send(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

func (d *driver) publishTx(ctx context.Context) error {
	db, err := sql.Open("pgx", d.Database)
	if err != nil {
		return err
	}
	defer db.Close()
	for _, end := range []func(*sql.Tx) error{(*sql.Tx).Rollback, (*sql.Tx).Commit} {
		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}
		for _, m := range d.Messages {
			if err := d.sendTx(ctx, tx, m); err != nil {
				return err
			}
		}
		if err := end(tx); err != nil {
			return err
		}
	}
	return nil
}

func (d *driver) publishBatch(ctx context.Context) {
	var batch []client.Message
	for _, m := range d.Messages {
		batch = append(batch, d.message(m))
	}
	for i, err := range d.client.PublishBatch(ctx, batch) {
		if err != nil {
			fmt.Println("failed", i)
		}
	}
}

func (d *driver) stream(ctx context.Context) error {
	results := make(chan error)
	publish := func(name, id string) {
		err := d.send(ctx, libraries.Message{Task: &libraries.Task{Name: name}, Key: name, ID: id})
		if err == nil { // without a deadline it is never uncertain
			fmt.Println("stored", name)
		}
		results <- err
	}
	for n := 0; !isOpen(d.Gate) && wait.For(ctx, pause); n++ {
		go publish(fmt.Sprint("plain-", n), "")
		go publish(fmt.Sprint("id-", n), fmt.Sprint(n))
		if err := errors.Join(<-results, <-results); err != nil {
			return err
		}
	}
	return nil
}

func isOpen(gate string) bool {
	_, err := os.Stat(gate)
	return err == nil
}

func handle(ctx context.Context, task libraries.Task, m *client.Message) error {
	trace := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(ctx, trace)
	fmt.Println("start", task.Name, m.Deliveries(), m.Name(), trace["traceparent"])
	fmt.Println("attempt", task.Name, m.Attempt())
	if task.Result > 0 {
		m.SetResult(strings.Repeat("x", task.Result))
	}
	if m.Attempt() <= task.Failures {
		return errOutOfPaper
	}
	wait.For(ctx, time.Duration(task.SleepMillis)*time.Millisecond)
	switch {
	case task.Do == libraries.Fail, task.Do == libraries.FailOnce && m.Deliveries() == 1:
		return errOutOfPaper
	case task.Do == libraries.Reject:
		return client.Reject(errors.New("no such customer"))
	case task.Do == libraries.RetryLater:
		return client.RetryAfter(time.Hour, errors.New("busy"))
	case task.Do == libraries.Snooze && !isOpen(task.Gate):
		return client.Snooze(pause)
	case task.Do == libraries.Hold:
		return hold(ctx, task)
	case task.Do == libraries.Throw:
		feedPaper()
	case task.Do == libraries.Yield:
		<-client.ShuttingDown(ctx)
		return client.Snooze(time.Hour)
	case task.Do == libraries.FailInShutdown:
		<-client.ShuttingDown(ctx)
		return errOutOfPaper
	case task.Do == libraries.FailWithSignal:
		return cmp.Or(signalSelf(syscall.SIGTERM), errOutOfPaper)
	case task.Do == libraries.Crash:
		return signalSelf(os.Kill)
	case task.Do == libraries.Hang:
		select {}
	}
	return nil
}

var (
	errOutOfPaper = errors.New("out of paper")
	errNotAllowed = errors.New("not allowed")
)

// PaperJam is the error of libraries.Throw.
type PaperJam struct{}

func (PaperJam) Error() string { return "tray 2" }

func feedPaper() { panic(PaperJam{}) }

func signalSelf(sig os.Signal) error {
	self, err := os.FindProcess(os.Getpid())
	if err != nil {
		return err
	}
	return self.Signal(sig)
}

func hold(ctx context.Context, task libraries.Task) error {
	for !isOpen(task.Gate) && ctx.Err() == nil {
		wait.For(ctx, pause)
	}
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, client.ErrCancelled):
		fmt.Println("stopped", task.Name, "cancelled")
	case errors.Is(cause, client.ErrRanTooLong):
		fmt.Println("stopped", task.Name, "ran_too_long")
	case errors.Is(cause, client.ErrShutdown):
		fmt.Println("stopped", task.Name, "shutdown")
	case errors.Is(cause, client.ErrLost):
		fmt.Println("stopped", task.Name, "lease_ended")
	case cause != nil:
		fmt.Println("stopped", task.Name, cause)
	}
	return ctx.Err()
}

func handleBatch(ctx context.Context, batch []*client.Message) client.Failed {
	fmt.Println("batch", len(batch))
	failed := client.Failed{}
	for _, m := range batch {
		if err := client.Handle(handle)(ctx, m); err != nil {
			failed[m] = err
		}
	}
	return failed
}
