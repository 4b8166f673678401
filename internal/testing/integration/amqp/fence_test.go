//go:build ci

package amqp_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

func TestAQueueInMemoryGetsAllOrIsClosed(t *testing.T) {
	for _, tc := range []struct {
		name string
		test func(simulation, wired)
	}{
		{"a short stall", func(s simulation, c wired) {
			s.stream(1, "", c.queue, 50, 0)
			s.Net.Freeze(s.Net.Host(3))
			s.pass(2500 * time.Millisecond)
			s.Net.Thaw(s.Net.Host(3))
			c.getsAll(50)
		}},
		{"connections between nodes break", func(s simulation, c wired) {
			confirmed := s.stream(1, "", c.queue, 1000, 0)
			for range 20 {
				s.pass(170 * time.Millisecond)
				s.Net.Cut(s.Net.Host(1), s.Net.Host(3), 1)
			}
			c.getsAll(1000)
			s.after(time.Second, confirmed, 1000, 1000)
		}},
		{"a long stall, and the publisher's node dies", func(s simulation, c wired) {
			spared := s.subscriber(3, "spared")
			s.Net.Freeze(s.Net.Host(3))
			s.after(5500*time.Millisecond, s.stream(1, "", c.queue, 50, 0), 50, 50)
			s.Node(1).Kill(crashfs.KeepAll, false)
			s.Net.Thaw(s.Net.Host(3))
			c.isClosed(320)
			for kind, open := range readerKinds {
				again := open(s, 3, kind)
				s.stream(2, "", again.queue, 3, 0)
				again.getsAll(3)
			}
			s.stream(2, "", spared.queue, 3, 0)
			spared.getsAll(3)
		}},
		{"its node stays cut off", func(s simulation, c wired) {
			began := time.Now()
			s.cutOff(3)
			c.isClosed(320)
			if took := time.Since(began); took > 11*time.Second {
				s.t.Errorf("the client is told after %v", took)
			}
		}},
		{"its node dies", func(s simulation, c wired) {
			s.Node(3).Kill(crashfs.KeepAll, false)
			s.after(5*time.Second, s.stream(1, "", c.queue, 50, 0), 50, 50)
			s.after(time.Second, s.stream(2, "", c.queue, 50, 0), 50, 50)
		}},
	} {
		for kind, open := range readerKinds {
			t.Run(tc.name+"/"+kind, func(t *testing.T) {
				simulate(t, func(s simulation) { tc.test(s, open(s, 3, "q")) })
			})
		}
	}
}

func TestNoPublisherWaitsForTheQueuesOfAStoppedNode(t *testing.T) {
	simulate(t, func(s simulation) {
		s.subscriber(3, "q")
		must(s.t, s.Node(3).Stop())
		s.after(time.Second, s.stream(1, "", "q", 5, 0), 5, 5)
	})
}

// The node that routes the dead letter dies while the exclusive queue's node is silent.
func TestADeadLetterStaysUntilAnExclusiveQueueHasIt(t *testing.T) {
	simulate(t, func(s simulation) {
		c, source := s.subscriber(3, "q"), ""
		for i, leader := 0, int32(0); leader != 1; i++ {
			source = fmt.Sprint("source", i)
			must(s.t, c.Do(s.t.Context(), dying(source, "q"), amqpwire.Declare(source, amqpwire.Passive, nil)))
			local := s.Node(1).Local()
			leader = local.Leader(local.Image().Topic(source).ID, 0).Node
		}
		s.cutOff(3)
		s.pass(2 * time.Second)
		s.after(2*time.Second, s.stream(2, "", source, 1, 0), 1, 1)
		s.Node(1).Kill(crashfs.KeepAll, true)
		s.Net.CutHost(s.Net.Host(1), 1)
		s.Net.HealAll()
		c.next(frame.BasicDeliver)
	})
}
