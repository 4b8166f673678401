package client_test

import (
	"context"
	"sync"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/embedded"
	"go.opentelemetry.io/otel/trace/noop"
)

// spans is a TracerProvider that keeps what is started.
type spans struct {
	embedded.TracerProvider
	mu  sync.Mutex
	all []span
}

type span struct {
	name   string
	self   trace.SpanContext
	parent trace.SpanContext
	links  []trace.Link
	noop.Span
	attributes map[attribute.Key]attribute.Value
}

func (s span) SetAttributes(all ...attribute.KeyValue) {
	for _, a := range all {
		s.attributes[a.Key] = a.Value
	}
}

func (s *spans) Tracer(string, ...trace.TracerOption) trace.Tracer { return spanMaker{spans: s} }

type spanMaker struct {
	embedded.Tracer
	*spans
}

func (s spanMaker) Start(ctx context.Context, name string, opts ...trace.SpanStartOption) (context.Context, trace.Span) {
	s.mu.Lock()
	defer s.mu.Unlock()
	cfg, parent := trace.NewSpanStartConfig(opts...), trace.SpanContextFromContext(ctx)
	of := parent.TraceID()
	if !of.IsValid() {
		of = trace.TraceID{15: byte(len(s.all) + 1)}
	}
	self := trace.NewSpanContext(trace.SpanContextConfig{TraceID: of, SpanID: trace.SpanID{7: byte(len(s.all) + 1)}, TraceFlags: trace.FlagsSampled})
	made := span{name, self, parent, cfg.Links(), noop.Span{}, map[attribute.Key]attribute.Value{}}
	made.SetAttributes(cfg.Attributes()...)
	s.all = append(s.all, made)
	ctx = trace.ContextWithSpanContext(ctx, self)
	return ctx, made
}

// keys is a server like Redis, in memory.
type keys struct {
	mu  sync.Mutex
	all map[string]string
}

func (k *keys) Add(_ context.Context, key, value string, _ time.Duration) (bool, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if _, ok := k.all[key]; ok {
		return false, nil
	}
	k.all[key] = value
	return true, nil
}

func (k *keys) Get(_ context.Context, key string) (string, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.all[key], nil
}

func (k *keys) Set(_ context.Context, key, value string, _ time.Duration) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.all[key] = value
	return nil
}

func (k *keys) Delete(_ context.Context, key string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.all, key)
	return nil
}
