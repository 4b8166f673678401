//go:build processes && unix

package main

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

func TestApplyWhileAClusterForms(t *testing.T) {
	t.Parallel()
	longtest.FromCI(t, "it forms a cluster")
	takeTurn(t)
	file := fileOfAllKinds(t)
	f := newFleet(t, 0)
	f.args = append([]string{"--apply", file, "--log-level", "info"}, declaringArgs...) // without a setting for replicas
	for range 3 {
		f.add()
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*readyWithin)
	defer cancel()
	var clients sync.WaitGroup
	defer clients.Wait()
	for _, s := range f.nodes {
		s.openGateways()
		clients.Go(func() { // the user is the last entry, and the first answer must have it
			r := result{status: exitFailed}
			for r.status != exitOK && pause(ctx, 10*time.Millisecond) {
				r = fanfold(t, "", "user", "list", "--brokers", s.address)
			}
			want(t, r.stdout, "shop")
		})
	}
	f.start()
	applied := 0
	for _, s := range f.nodes {
		s.awaitReady()
		succeed(t, "", "apply", "-f", file, "--check", "--brokers", s.address)
		applied += len(s.logged(`entry="queue emails" result=created`))
	}
	if applied != 1 {
		t.Errorf("%d nodes have created the queue", applied)
	}
	for _, topic := range decode[[]admin.ListedTopic](t, succeed(t, "", "topic", "list", "-o", "json", "--brokers", strings.Join(f.addresses, ","))) {
		if topic.Replicas != 3 {
			t.Errorf("topic %s has %d replicas", topic.Name, topic.Replicas)
		}
	}
}
