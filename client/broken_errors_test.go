package client_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
)

// panicsIn is an error of which the method with that name panics.
type panicsIn string

func (e panicsIn) call(method string) {
	if string(e) == method {
		panic(e)
	}
}

func (e panicsIn) Error() string {
	e.call("Error")
	return "broken " + string(e)
}

func (e panicsIn) Unwrap() error {
	e.call("Unwrap")
	return nil
}

func (e panicsIn) Is(error) bool {
	e.call("Is")
	return false
}

func (e panicsIn) As(any) bool {
	e.call("As")
	return false
}

func (e panicsIn) ErrorStack() string {
	e.call("ErrorStack")
	return ""
}

// errorReporter is a log handler that calls the methods of errors without a guard, as many error trackers do.
type errorReporter struct{ slog.Handler }

func (errorReporter) Enabled(context.Context, slog.Level) bool { return true }

func (errorReporter) Handle(_ context.Context, r slog.Record) error {
	for a := range r.Attrs {
		if err, ok := a.Value.Any().(error); ok && !errors.Is(err, fs.ErrClosed) {
			_ = err.Error()
		}
	}
	return nil
}

func TestErrorsWhoseMethodsPanic(t *testing.T) {
	t.Parallel()
	var typedNil *fs.PathError
	cases := map[string]struct {
		result func() error
		want   string // the start of the outcome and the message
	}{
		"typed nil":  {func() error { return typedNil }, "failed the error is a nil *fs.PathError"},
		"wrapped":    {func() error { return fmt.Errorf("load: %w", typedNil) }, "failed load: <nil> (a method of this error has panicked"},
		"rejected":   {func() error { return client.Reject(typedNil) }, "rejected the error is a nil *fs.PathError"},
		"postponed":  {func() error { return client.RetryAfter(1, typedNil) }, "failed the error is a nil *fs.PathError"},
		"Error":      {func() error { return panicsIn("Error") }, "failed a client_test.panicsIn that cannot be formatted"},
		"Unwrap":     {func() error { return panicsIn("Unwrap") }, "failed broken Unwrap"},
		"Is":         {func() error { return panicsIn("Is") }, "failed broken Is"},
		"As":         {func() error { return panicsIn("As") }, "failed broken As"},
		"ErrorStack": {func() error { return panicsIn("ErrorStack") }, "failed broken ErrorStack"},
		"panic":      {func() error { panic(panicsIn("Error")) }, "failed a client_test.panicsIn that cannot be formatted"},
	}
	b := fanfoldtest.Start(t)
	c, err := client.New(client.Config{Brokers: []string{b.Addr()}, Tracer: &spans{}, Logger: slog.New(errorReporter{slog.DiscardHandler})})
	must(t, err)
	defer func() { must(t, c.Close()) }()
	subscriptions := map[string]func(context.Context) error{
		"single": func(ctx context.Context) error {
			return c.Subscribe(ctx, "single", func(_ context.Context, m *client.Message) error { return cases[string(m.Value)].result() }, client.Options{})
		},
		"batch": func(ctx context.Context) error {
			return c.SubscribeBatch(ctx, "batch", func(_ context.Context, batch []*client.Message) client.Failed {
				return client.AllFailed(batch, cases[string(batch[0].Value)].result())
			}, client.Options{BatchSize: 1})
		},
	}
	for queue, subscribe := range subscriptions {
		must(t, c.CreateQueue(t.Context(), queue, client.QueueOptions{MaxDeliveries: 1}))
		names := map[string]string{}
		for name := range cases {
			names[name], err = c.PublishJob(t.Context(), client.Message{Topic: queue, Value: []byte(name)})
			must(t, err)
		}
		stop := work(t, subscribe)
		b.DeadLetters(queue, len(cases))
		stop()
		for name, test := range cases {
			job, err := c.Jobs("").Get(t.Context(), names[name])
			must(t, err)
			a := job.History.Attempts[0]
			if got := a.Outcome + " " + a.Error.Message; !strings.HasPrefix(got, test.want) {
				t.Errorf("%s, %s: %q, want %q", queue, name, got, test.want)
			}
		}
	}
}
