package client_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // handlers fail on purpose
	longtest.SideBySide(6)
	goleak.VerifyTestMain(m)
}

// patience is how long a test waits for what has to come. It is far more than that takes, since
// others may use the machine.
const patience = 2 * time.Minute

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eventually polls until a condition holds.
func eventually(t testing.TB, what string, holds func() bool) {
	t.Helper()
	for over := time.Now().Add(patience); !holds(); <-time.After(5 * time.Millisecond) {
		if time.Now().After(over) {
			t.Fatalf("it does not happen: %s", what)
		}
	}
}

// publish stores messages with these values.
func publish(t testing.TB, c *client.Client, topic string, values ...string) {
	t.Helper()
	var all []client.Message
	for _, v := range values {
		all = append(all, client.Message{Topic: topic, Value: []byte(v)})
	}
	for _, err := range c.PublishBatch(t.Context(), all) {
		must(t, err)
	}
}

func numbered(n int) []string {
	all := make([]string, n)
	for i := range all {
		all[i] = fmt.Sprint(i)
	}
	return all
}

// work subscribes in the background. stop ends that, and returns when Subscribe has.
func work(t testing.TB, subscribe func(context.Context) error) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- subscribe(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		select {
		case err := <-done:
			if err != nil {
				t.Errorf("subscribe: %v", err)
			}
		case <-time.After(patience):
			t.Error("the subscription does not end")
		}
	})
	t.Cleanup(stop)
	return stop
}

// tally counts what was handled. It is safe for concurrent use.
type tally struct {
	mu    sync.Mutex
	count map[string]int
	more  chan struct{}
}

func newTally() *tally { return &tally{count: map[string]int{}, more: make(chan struct{}, 1)} }

func (y *tally) add(m *client.Message) int {
	y.mu.Lock()
	defer y.mu.Unlock()
	y.count[string(m.Value)]++
	select {
	case y.more <- struct{}{}:
	default:
	}
	return y.count[string(m.Value)]
}

func (y *tally) handler(_ context.Context, m *client.Message) error {
	y.add(m)
	return nil
}

// await waits until so many different messages were handled.
func (y *tally) await(t testing.TB, n int) {
	t.Helper()
	over := time.After(patience)
	for {
		y.mu.Lock()
		got := len(y.count)
		y.mu.Unlock()
		if got >= n {
			return
		}
		select {
		case <-y.more:
		case <-over:
			t.Fatalf("%d messages were handled, not %d", got, n)
		}
	}
}

// repeated returns how many messages were handled more than once.
func (y *tally) repeated() (n int) {
	y.mu.Lock()
	defer y.mu.Unlock()
	for _, count := range y.count {
		if count > 1 {
			n++
		}
	}
	return n
}

// example is the testing.TB of examples, which have none.
type example struct {
	testing.TB
	ends []func()
}

func (*example) Helper()                        {}
func (*example) Output() io.Writer              { return os.Stderr }
func (e *example) Cleanup(f func())             { e.ends = append(e.ends, f) }
func (*example) Fatal(args ...any)              { panic(fmt.Sprint(args...)) }
func (*example) Fatalf(format string, a ...any) { panic(fmt.Sprintf(format, a...)) }
func (*example) Errorf(format string, a ...any) { panic(fmt.Sprintf(format, a...)) }

func (e *example) TempDir() string {
	dir, err := os.MkdirTemp("", "example")
	check(err)
	e.Cleanup(func() { check(os.RemoveAll(dir)) })
	return dir
}

func (e *example) end() {
	for i := len(e.ends) - 1; i >= 0; i-- {
		e.ends[i]()
	}
}

// startExample returns a broker with some queues, and a client of it.
func startExample(queues ...string) (b *fanfoldtest.Broker, c *client.Client, end func()) {
	e := &example{}
	b = fanfoldtest.Start(e)
	for _, name := range queues {
		b.MakeQueue(name)
	}
	return b, b.Client(), e.end
}
