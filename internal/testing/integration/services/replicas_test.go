//go:build ci || processes

package services_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

func TestRestoredQueueKeepsItsReplicasWhereTheyFit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		three := simrig.Start(t, nil, simtest.Config{Seed: 1, Nodes: 3, Static: map[string]string{"default.replication.factor": "1"}})
		q := admin.Queue{Topic: "jobs", Group: "jobs"}
		_, err := admin.CreateQueue(t.Context(), three.Client, queuewire.Spec{Queue: q, Replicas: 3})
		must(t, err)
		b := three.BackUp(newStore())
		alone, err := b.Restore(t.Context(), node.RestoreConfig{DataDir: "/data", NodeID: 1, FS: crashfs.NewMem(crashfs.MemOptions{})}, &backup.Progress{})
		must(t, err)
		if alone.Reduced != 2 {
			t.Errorf("%d topics are said to have fewer replicas on a single node, want the jobs and the dead letters", alone.Reduced)
		}
		plan, err := b.PlanRepublish(q, "again")
		must(t, err)
		for want, r := range map[int16]*simrig.Rig{3: three, 1: simrig.Start(t, nil, simtest.Config{Seed: 1, Nodes: 1})} {
			done, err := plan.Run(t.Context(), r.Connect(append(plan.ClientOptions(), kgo.DisableIdempotentWrite())...), &backup.Progress{})
			must(t, err)
			if done.TopicReplicas != want || done.OriginalReplicas != 3 {
				t.Errorf("on %d nodes the result is %+v", r.Nodes, done)
			}
			local := r.Node(1).Local()
			must(t, local.CatchUp(t.Context()))
			for _, name := range []string{"again", "dlq.again"} {
				if got := local.Image().Topic(name).Partitions[0].Replicas; len(got) != int(want) {
					t.Errorf("on %d nodes %s has the replicas %v", r.Nodes, name, got)
				}
			}
		}
	})
}

func TestQueueWarnsOfATopicAtRisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := simrig.Start(t, nil, simtest.Config{Seed: 1, Nodes: 4}) // nodes 1 and 4 share a rack
		for _, tc := range []struct {
			topic, want string
			second      []int32 // the nodes of the second partition
		}{
			{"safe", "", []int32{2, 3, 4}},
			{"two", "has only 2 replicas", []int32{1, 2}},
			{"crowded", "too many replicas in one rack", []int32{1, 2, 4}},
		} {
			r.CreateTopic(tc.topic, 2)
			var req kadm.AlterPartitionAssignmentsReq
			req.Assign(tc.topic, 1, tc.second)
			resp, err := r.Client.Admin.AlterPartitionAssignments(t.Context(), req)
			must(t, errors.Join(err, resp.Error()))
			made, err := admin.CreateQueue(t.Context(), r.Client, queuewire.Spec{Queue: admin.Queue{Topic: tc.topic, Group: tc.topic}})
			must(t, err)
			notes := strings.Join(made.Notes, "\n")
			if !strings.Contains(notes, tc.want) || strings.Contains(notes, "fanfold cluster protect") != (tc.want != "") {
				t.Errorf("the notes of %s are %q", tc.topic, notes)
			}
		}
	})
}
