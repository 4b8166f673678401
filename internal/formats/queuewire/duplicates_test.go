package queuewire

import (
	"context"
	"errors"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// fixedBroker gives one answer to every call that it can read.
type fixedBroker struct {
	answer *Answer
	calls  int
}

func (b *fixedBroker) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	b.calls++
	if _, failure := CallOf(&req.(TimedRequest).UnknownTags); failure != nil {
		return nil, failure
	}
	resp := kmsg.NewPtrDescribeClusterResponse()
	if b.answer != nil {
		b.answer.Set(&resp.UnknownTags)
	}
	return resp, nil
}

func TestDuplicateFinderAvoidsCallsWhoseResultItKnows(t *testing.T) {
	for name, test := range map[string]struct {
		answer *Answer
		err    error // nil: each record is its own first
		pause  time.Duration
	}{
		"no deduplication": {&Answer{Duplicates: FoundDuplicates{Disabled: true}}, nil, rememberTopicFor},
		"Apache Kafka":     {nil, ErrNoDuplicateCalls, rememberTopicFor},
		"Fanfold 0.5":      {&Answer{Failure: Fail(kerr.InvalidRequest, "", "unknown field")}, ErrNoDuplicateCalls, rememberTopicFor},
		"a failure":        {&Answer{Failure: Fail(kerr.RequestTimedOut, "", "no leader")}, kerr.RequestTimedOut, pauseAfterFailure},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var finder DuplicateFinder
				broker := &fixedBroker{answer: test.answer}
				// The largest positions show that a full call stays within MaxCallBytes.
				records := slices.Repeat([]RecordPosition{{math.MaxInt32, math.MaxInt64}}, 2*MaxDuplicateChecks+1)
				for wantCalls := 1; wantCalls <= 2; wantCalls++ {
					for range 3 {
						firsts, err := finder.Firsts(t.Context(), broker, "hooks", records)
						if known := firsts[len(records)-1] != nil; !errors.Is(err, test.err) || known != (test.err == nil) {
							t.Fatalf("known: %t, error: %v; want the error %v", known, err, test.err)
						}
					}
					if broker.calls != wantCalls {
						t.Fatalf("the broker got %d calls, want %d", broker.calls, wantCalls)
					}
					time.Sleep(test.pause)
				}
			})
		})
	}
}
