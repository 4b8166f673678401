// Package client publishes messages to Fanfold and works on its queues.
//
//	c, err := client.New(client.Config{Brokers: []string{"localhost:9092"}})
//	...
//	err = c.Publish(ctx, client.Message{Topic: "emails", Value: []byte("to: ada")})
//	...
//	err = c.Subscribe(ctx, "emails", func(ctx context.Context, m *client.Message) error {
//		return send(ctx, m.Value)
//	}, client.Options{Concurrency: 8})
//
// For named jobs with typed arguments, see [Task] and [Tasks].
//
// A message is delivered at least once. It is done when its handler has returned nil and the
// broker has stored that. If a worker or a broker fails before, the message comes again, and
// [Idempotent] has its handler run only once.
//
// The package speaks Kafka's protocol over franz-go. It has a share consumer of its own, since
// delays, long locks and reasons travel in fields that only Fanfold knows. Apache Kafka from 4.2
// on works too, and ignores them. A Fanfold broker must be version 0.5 or later; see [ErrBrokerTooOld].
// Package fanfoldtest has a broker for tests.
package client
