//go:build processes && unix

package main

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/testing/libload"
)

// soakSession is the session time-out of the groups that work on queues.
const soakSession = 10 * time.Second

// soakLibrary is the part of a soak that uses package client, with its own defaults.
type soakLibrary struct {
	*soak
	programs *libload.Load
}

func (s *soak) beginLibrary() *soakLibrary {
	log, err := os.Create(filepath.Join(s.fleet.root, "library.log"))
	if err != nil {
		s.t.Fatal(err)
	}
	logger := slog.New(slog.NewTextHandler(log, nil))
	programs := libload.New(libload.Config{
		Seed: s.seed, Now: s.history.Now, Complain: s.complain,
		Visibility: soakLock, Session: soakSession, Pause: 2 * time.Second, Life: 40 * time.Second,
		Connect: func(role libload.Role) (client.Config, uint32) {
			number := s.clients.Add(1)
			return client.Config{
				Brokers: s.fleet.addresses, TLS: s.logins.tls, User: string(role), Password: soakPassword,
				Logger: logger.With(string(role), number),
			}, number
		},
	})
	s.t.Cleanup(func() {
		s.abandon()
		programs.Close()
		log.Close()
	})
	if err := programs.Start(); err != nil {
		s.t.Fatal(err)
	}
	return &soakLibrary{s, programs}
}

// operate returns a fault that is an operator's actions, one after the other.
func (l *soakLibrary) operate(actions ...func(*libload.Load, context.Context) error) func(*chaos) {
	return func(c *chaos) {
		for _, action := range actions {
			l.require("act as an operator", func() error {
				ctx, cancel := context.WithTimeout(l.life, callWithin)
				defer cancel()
				if err := action(l.programs, ctx); !errors.Is(err, libload.ErrEnoughPartitions) {
					return err
				}
				return nil
			})
			c.fleet.awaitInSync()
		}
	}
}

func (l *soakLibrary) end() {
	l.programs.Finish()
	r, longestWait := l.programs.Check()
	l.t.Logf("figures: the library: %d jobs published, %d confirmed, %d deliveries, %d accepted, %d dead letters; without faults, the longest wait for a worker was %v",
		r.Sent, r.Acked, r.Delivered, r.Accepted, r.Letters, longestWait.Round(time.Millisecond))
	for _, a := range r.Anomalies {
		l.t.Errorf("the library: %v", a)
	}
	if l.t.Failed() {
		var text bytes.Buffer
		_ = l.programs.Write(&text) // a buffer takes everything
		l.keep("library", text.Bytes())
	}
}
