package smoke_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/fanfold/fanfold/client"
)

func TestConfirmedJobSurvivesItsLeader(t *testing.T) {
	const queue, want = "jobs", "to: ada"
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	nodes := startCluster(t)
	first := nodes[0]
	must(t, first.library.CreateQueue(ctx, queue, client.QueueOptions{Partitions: 1}))
	must(t, publishHTTP(ctx, first, queue, want))

	var leader int32
	eventually(t, func() error {
		leader = first.Node.Leader(first.Node.Image().Topic(queue).ID, 0).Node
		if leader < 0 {
			return fmt.Errorf("%s has no leader", queue)
		}
		return nil
	})
	nodes[leader-1].abort()

	survivor := nodes[leader%3]
	job, err := workKafka(ctx, survivor, queue)
	must(t, err)
	if job != want {
		t.Errorf("the worker got %q, want %q", job, want)
	}
	survivor.awaitEmpty(t, queue)
}
