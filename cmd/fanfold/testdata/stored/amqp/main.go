// Command amqp declares a queue with a binding, and leaves a message in it. make-level-3.sh runs it.
package main

import (
	"errors"
	"fmt"
	"os"

	amqp "github.com/rabbitmq/amqp091-go"
)

func main() {
	if err := run(os.Args[1]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(url string) error {
	conn, err := amqp.Dial(url)
	if err != nil {
		return err
	}
	ch, err := conn.Channel()
	if err != nil {
		return err
	}
	_, err = ch.QueueDeclare("eu orders", true, false, false, false, amqp.Table{"x-max-priority": int32(5)})
	return errors.Join(err, ch.ExchangeDeclare("sales", "topic", true, false, false, false, nil), ch.QueueBind("eu orders", "eu.*", "sales", false, nil),
		ch.Publish("sales", "eu.de", false, false, amqp.Publishing{CorrelationId: "c1", Headers: amqp.Table{"amount": int64(42)}, Body: []byte("stored")}), conn.Close())
}
