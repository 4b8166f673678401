// Command library makes the calls of the library's rows: library CASE QUEUE. This file is also compiled
// against proctest.GatewaysRelease, so it may use only what that has.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/fanfold/fanfold/client"
)

func main() {
	if err := run(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(name, queue string) error {
	authority, err := os.ReadFile(os.Getenv("FANFOLD_TLS_CA"))
	if err != nil {
		return err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	c, err := client.New(client.Config{
		Brokers: []string{os.Getenv("FANFOLD_BROKERS")}, TLS: &tls.Config{RootCAs: roots},
		User: os.Getenv("FANFOLD_USER"), Password: os.Getenv("FANFOLD_PASSWORD"),
	})
	if err != nil {
		return err
	}
	return errors.Join(call(c, name, queue), c.Close())
}

// newer has the cases that proctest.GatewaysRelease lacks, or is nil.
var newer func(ctx context.Context, c *client.Client, name, queue string) (ok bool, _ error)

func call(c *client.Client, name, queue string) error {
	ctx, stop := context.WithTimeout(context.Background(), 45*time.Second)
	defer stop()
	if newer != nil {
		if ok, err := newer(ctx, c, name, queue); ok {
			return err
		}
	}
	handleOne := func(_ context.Context, m *client.Message) error {
		stop()
		return show(string(m.Value), nil)
	}
	switch name {
	case "Publish":
		m, done := client.Message{Topic: queue, Value: []byte("hello-job")}, make(chan error, 1)
		c.PublishAsync(ctx, m, func(err error) { done <- err })
		return errors.Join(<-done, c.Publish(ctx, m), errors.Join(c.PublishBatch(ctx, []client.Message{m})...))
	case "CreateQueue":
		return c.CreateQueue(ctx, queue, client.QueueOptions{Partitions: 1})
	case "Depth":
		return show(c.Depth(ctx, queue, queue))
	case "Advice":
		return show(c.Advice(ctx, queue))
	case "Subscribe":
		return c.Subscribe(ctx, queue, handleOne, client.Options{})
	case "SubscribeInOrder":
		return c.SubscribeInOrder(ctx, queue, handleOne, client.Options{})
	case "SubscribeBatch":
		return c.SubscribeBatch(ctx, queue, func(_ context.Context, batch []*client.Message) client.Failed {
			stop()
			fmt.Println(string(batch[0].Value))
			return nil
		}, client.Options{BatchSize: 1})
	}
	r, err := c.Receive(ctx, queue, client.Options{})
	if err != nil {
		return err
	}
	return errors.Join(settle(ctx, r, name), r.Close(ctx))
}

func settle(ctx context.Context, r *client.Receiver, name string) error {
	m, err := r.Next(ctx)
	if err != nil {
		return err
	}
	result := client.Message{Topic: m.Topic + "-results", Value: m.Value}
	switch name {
	case "Ack":
		if err := m.Extend(ctx, time.Minute); err != nil {
			return err
		}
		m.Ack()
	case "Nack":
		m.Nack(time.Hour)
	case "Release":
		m.Release(time.Hour, "busy")
	case "GiveBack":
		m.GiveBack()
	case "Reject":
		m.Reject("bad-address")
	case "AckWith":
		return m.AckWith(ctx, result)
	case "AckAllWith":
		return client.AckAllWith(ctx, []*client.Message{m}, result)
	default:
		return fmt.Errorf("there is no case %q", name)
	}
	return show(string(m.Value), m.Wait(ctx))
}

func show(value any, err error) error {
	fmt.Printf("%+v\n", value)
	return err
}
