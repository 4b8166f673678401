//go:build processes

package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
)

func TestQueueShowsPriorities(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	says := func(queue, text string) {
		t.Helper()
		awaitQueue(t, text, func(q admin.QueueState) bool {
			return slices.ContainsFunc(q.Advice, func(advice string) bool { return strings.Contains(advice, text) })
		}, queue)
	}
	succeed(t, "", "queue", "create", "mail", "--priorities", "--fair")
	succeed(t, "newsletter\n", "produce", "mail", "-H", "fanfold.priority=high")
	succeed(t, "reset\n", "produce", "mail", "--priority", "9")
	says("mail", "its priority cannot be read")
	want(t, succeed(t, "", "queue", "describe", "mail"), "2, first those with priority 9")
	want(t, succeed(t, "", "queue", "peek", "mail"), "ready: behind priority 9")

	succeed(t, "", "queue", "create", "plain")
	succeed(t, "reset\n", "produce", "plain", "--priority", "9")
	worker, err := kgo.NewClient(kgo.SeedBrokers(s.address), kgo.ConsumeTopics("plain"), kgo.ShareGroup("plain"))
	if err != nil {
		t.Fatal(err)
	}
	defer worker.Close()
	worker.PollFetches(t.Context())
	says("plain", "it has a priority, which the group ignores")
}

func TestProduceWarnsOfOneIDForSeveralRecords(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	succeed(t, "", "queue", "create", "hooks", "--dedup-window", "5m")
	want(t, fanfold(t, "{\n}\n", "produce", "hooks", "--id", "a").stderr, `all 2 records have the id "a"`)
	if r := fanfold(t, "{\n}\n", "produce", "hooks", "--id", "a", "-D", `\0`); r.status != exitOK || strings.Contains(r.stderr, "warning") {
		t.Errorf("one record: %+v", r)
	}
}
