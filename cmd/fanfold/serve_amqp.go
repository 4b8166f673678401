package main

import "github.com/fanfold/fanfold/internal/gateway"

// amqpURL returns the URL for a program on this machine.
func (r *running) amqpURL() string {
	scheme, login := "amqp://", "guest:guest@"
	if r.AMQP.TLS != nil {
		scheme = "amqps://"
	}
	if r.AMQP.Anonymous == gateway.Nobody {
		login = "USER:PASSWORD@"
	}
	return scheme + login + localAddress(r.AMQP.Addr())
}
