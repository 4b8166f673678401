//go:build ci

package simtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/testing/httpwire"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// sqsStory has senders and workers of a standard queue and a FIFO queue, on three nodes that fail. They
// repeat calls as SDKs do. A body is its group and its number there.
type sqsStory struct {
	t  *testing.T
	mu sync.Mutex
	// These are by queue and body.
	ids     map[string]string // that the senders of the FIFO queue were told
	deletes map[string]bool   // a worker has begun to delete it
	// deleted has when the deletion of a MessageId was confirmed.
	deleted map[string]time.Time
}

const (
	sqsGroups, sqsEach = 3, 15
	sqsVisibility      = 5 * time.Second
)

// Nothing that was confirmed is lost, nothing that was deleted comes again, groups keep their order, and
// deduplication holds.
func TestSQSKeepsItsPromises(t *testing.T) {
	first := longtest.Seed(t)
	for i := range longtest.Count(t, 1, 1, 60) {
		t.Run(fmt.Sprint("seed ", first+uint64(i)), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &sqsStory{t: t, ids: map[string]string{}, deletes: map[string]bool{}, deleted: map[string]time.Time{}}
				s.tell(first + uint64(i))
			})
		})
	}
}

func (s *sqsStory) tell(seed uint64) {
	ctx, stop := context.WithTimeout(s.t.Context(), 4*time.Minute) // within the window for duplicates
	defer stop()
	c := New(Config{Seed: seed, Nodes: 3, SQS: true})
	if err := errors.Join(c.Start(), c.AwaitHealthy(ctx)); err != nil {
		s.t.Fatal(err)
	}
	var senders, workers sync.WaitGroup
	number := uint32(0)
	as := func(in *sync.WaitGroup, do func(storyUser)) {
		number++
		u := storyUser{c.NewHTTPClient(number), rand.New(rand.NewPCG(seed, uint64(number))), 3 * time.Second}
		in.Go(func() {
			defer u.Close()
			do(u)
		})
	}
	for queue, attributes := range []map[string]string{{}, {"FifoQueue": "true", "ContentBasedDeduplication": "true"}} {
		as(&senders, func(u storyUser) {
			u.insistSQS(ctx, "CreateQueue", map[string]any{"QueueName": []string{"s", "q.fifo"}[queue], "Attributes": attributes})
		})
		senders.Wait()
	}
	for group := range sqsGroups {
		for _, queue := range []string{"s", "q.fifo", "q.fifo"} { // two senders send the same
			as(&senders, func(u storyUser) { s.send(ctx, u, queue, group) })
			as(&workers, func(u storyUser) { s.work(ctx, u, queue) })
		}
	}
	(&limitedQueue{t: s.t, cluster: c, faults: 3, faultEvery: 2 * time.Second}).disturb(ctx, rand.New(rand.NewPCG(seed, 0)))
	senders.Wait()
	for left := 1; left > 0; {
		s.mu.Lock()
		left = 2*sqsGroups*sqsEach - len(s.deletes)
		s.mu.Unlock()
		if !wait.For(ctx, 2*sqsVisibility) { // at the end, for what may come again
			s.t.Errorf("%d messages have not arrived", left)
			break
		}
	}
	stop()
	workers.Wait()
	if err := c.Close(); err != nil {
		s.t.Error(err)
	}
}

// insistSQS repeats a call until it has a final answer, and reports whether that is a success.
func (u storyUser) insistSQS(ctx context.Context, action string, params map[string]any) (httpwire.SQSAnswer, bool) {
	for {
		one, cancel := context.WithTimeout(ctx, u.patience)
		status, answer := u.sqs(one, 1+u.rng.Int32N(3), action, params)
		if cancel(); status != 0 && status != http.StatusServiceUnavailable || !wait.For(ctx, 100*time.Millisecond) {
			return answer, status == http.StatusOK
		}
	}
}

func (s *sqsStory) send(ctx context.Context, u storyUser, queue string, group int) {
	for i := 0; i < sqsEach && wait.For(ctx, 800*time.Millisecond); i++ {
		body := fmt.Sprint(group, " ", i)
		answer, ok := u.insistSQS(ctx, "SendMessage", map[string]any{"QueueUrl": queue, "MessageBody": body, "MessageGroupId": fmt.Sprint(group)})
		if !ok {
			s.t.Errorf("%s does not take %s: %s", queue, body, answer.Message)
		}
		s.mu.Lock()
		s.sameID(queue, body, answer.MessageID)
		s.mu.Unlock()
	}
}

// sameID checks that a body is only one message of the FIFO queue. The caller holds mu.
func (s *sqsStory) sameID(queue, body, id string) {
	if before, told := s.ids[queue+body]; told && before != id && strings.HasSuffix(queue, ".fifo") {
		s.t.Errorf("%s is in %s twice: as %s and %s", body, queue, before, id)
	}
	s.ids[queue+body] = id
}

func (s *sqsStory) work(ctx context.Context, u storyUser, queue string) {
	fifo := strings.HasSuffix(queue, ".fifo")
	for ctx.Err() == nil {
		asked := time.Now()
		answer, _ := u.insistSQS(ctx, "ReceiveMessage", map[string]any{
			"QueueUrl": queue, "MaxNumberOfMessages": 1 + u.rng.IntN(4), "WaitTimeSeconds": 2, "VisibilityTimeout": sqsVisibility.Seconds(),
			"ReceiveRequestAttemptId": fmt.Sprint(u.rng.Uint64()),
		})
		for _, m := range answer.Messages {
			if s.received(queue, &m, asked); !wait.For(ctx, time.Duration(u.rng.Int64N(int64(time.Second)))) || u.rng.IntN(15) == 0 {
				break // it forgets the rest
			}
			s.mu.Lock()
			s.deletes[queue+m.Body] = true
			s.mu.Unlock()
			if _, ok := u.insistSQS(ctx, "DeleteMessage", map[string]any{"QueueUrl": queue, "ReceiptHandle": m.ReceiptHandle}); !ok {
				break
			}
			if s.mu.Lock(); fifo || time.Since(asked) < sqsVisibility { // later, a standard queue promises nothing
				s.deleted[m.MessageID] = time.Now()
			}
			s.mu.Unlock()
		}
	}
}

// received checks a message that a worker has asked for at a time, and begins now.
func (s *sqsStory) received(queue string, m *httpwire.SQSMessage, asked time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sameID(queue, m.Body, m.MessageID)
	if at, deleted := s.deleted[m.MessageID]; deleted && at.Before(asked) {
		s.t.Errorf("%s of %s comes again after it was deleted", m.Body, queue)
	}
	var group, i int
	if _, err := fmt.Sscan(m.Body, &group, &i); err != nil || i > 0 && strings.HasSuffix(queue, ".fifo") && !s.deletes[queue+fmt.Sprint(group, " ", i-1)] {
		s.t.Errorf("%s of %s comes before the one ahead of it is deleted", m.Body, queue)
	}
}
