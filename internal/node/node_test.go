//go:build ci

package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/replication"
)

// Files of deleted topics that take long to remove do not hold up new topics.
func TestDeletingHoldsUpNothing(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	gate := crashfs.NewGate(func(op crashfs.Op) bool { return op.Kind == crashfs.OpRemoveAll && strings.Contains(op.Path, "topics") })
	n, err := Open(ctx, Options{
		DataDir: t.TempDir(), NodeID: 1, Version: "test", Logger: slog.New(slog.DiscardHandler), FS: crashfs.NewErrors(vfs.OS, gate.Inject),
	})
	must(t, err)
	defer func() { must(t, n.Close()) }()
	defer gate.Open()
	create := func(name string) cluster.TopicID {
		id := newTopicID()
		_, err := n.Propose(ctx, &cluster.CreateTopic{Name: name, ID: id, Assignment: [][]int32{{1}}})
		must(t, err)
		must(t, n.WaitReady(ctx, id, 0))
		return id
	}
	old := create("old")
	_, err = n.Propose(ctx, &cluster.DeleteTopic{ID: old})
	must(t, err)
	must(t, gate.WaitHeld(ctx, 1))
	create("new")
	if n.Image().Deleted(old) == nil {
		t.Error("the files of the old topic are said to be gone")
	}
}

// Files of a topic that was deleted just after it had moved away are removed, though the
// node was busy meanwhile.
func TestDeletedAfterAMove(t *testing.T) {
	for name, purged := range map[string]bool{"others remove it": false, "others have removed it": true} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			id, busy := newTopicID(), newTopicID()
			gate := crashfs.NewGate(func(op crashfs.Op) bool { return strings.Contains(op.Path, fmt.Sprintf("%x", busy[:])) })
			n, err := Open(ctx, Options{
				DataDir: t.TempDir(), NodeID: 1, Version: "test", Logger: slog.New(slog.DiscardHandler), FS: crashfs.NewErrors(vfs.OS, gate.Inject),
			})
			must(t, err)
			defer func() { must(t, n.Close()) }()
			defer gate.Open()
			propose := func(cmd cluster.Command) {
				t.Helper()
				_, err := n.Propose(ctx, cmd)
				must(t, err)
			}
			propose(&cluster.RegisterNode{Node: cluster.Node{ID: 2, Directory: [16]byte{2}, MinFeatureLevel: LowestFeatureLevel, MaxFeatureLevel: FeatureLevel}})
			propose(&cluster.CreateTopic{Name: "t", ID: id, Assignment: [][]int32{{1}}})
			must(t, n.WaitReady(ctx, id, 0))
			propose(&cluster.ReassignPartitions{Items: []cluster.Reassignment{{Topic: id, Nodes: []int32{2}}}})
			must(t, n.await(ctx, func() bool { return n.replicas.get(id).topic.Partitions[0].Target != nil }))
			propose(&cluster.CreateTopic{Name: "busy", ID: busy, Assignment: [][]int32{{1}}})
			must(t, gate.WaitHeld(ctx, 1))

			propose(&cluster.ReassignmentDone{Topic: id, Target: []cluster.Replica{{Node: 2, Incarnation: 2}}})
			propose(&cluster.DeleteTopic{ID: id})
			if purged {
				propose(&cluster.TopicPurged{ID: id, Node: 2})
			}
			gate.Open()
			eventually(t, "its files are gone", func() bool {
				_, err := os.Stat(n.topicDir(id))
				return errors.Is(err, fs.ErrNotExist)
			})
		})
	}
}

// A replica that leaves is not replaced, whatever became of it.
func TestLostReplicaThatLeaves(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	b := startBroker(t, t.TempDir(), nil)
	defer b.stop(t)
	n, id := b.node, newTopicID()
	for _, cmd := range []cluster.Command{
		&cluster.RegisterNode{Node: cluster.Node{ID: 2, Directory: [16]byte{2}, MinFeatureLevel: LowestFeatureLevel, MaxFeatureLevel: FeatureLevel}},
		&cluster.CreateTopic{Name: "t", ID: id, Assignment: [][]int32{{1, 2}}},
		&cluster.ReassignPartitions{Items: []cluster.Reassignment{{Topic: id, Nodes: []int32{2}}}},
	} {
		_, err := n.Propose(ctx, cmd)
		must(t, err)
	}
	must(t, n.await(ctx, func() bool { return n.replica(replication.GroupID{Topic: id}) != nil }))
	before := n.Image().Index()
	n.replaceLost(ctx, n.replica(replication.GroupID{Topic: id}), replication.ErrReplicaLost)
	if after := n.Image().Index(); after != before {
		t.Errorf("%d commands", after-before)
	}
}

// Replicas of a deleted topic write nothing more for a start that never comes.
func TestDeletedReplicasSyncNothing(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	id := newTopicID()
	var deleted atomic.Bool
	fsys := crashfs.NewErrors(vfs.OS, func(op crashfs.Op) error {
		if (op.Kind == crashfs.OpSync || op.Kind == crashfs.OpSyncDir) && deleted.Load() && strings.Contains(op.Path, fmt.Sprintf("%x", id[:])) {
			t.Errorf("%v %s", op.Kind, op.Path)
		}
		return nil
	})
	n, err := Open(ctx, Options{DataDir: t.TempDir(), NodeID: 1, Version: "test", Logger: slog.New(slog.DiscardHandler), FS: fsys})
	must(t, err)
	defer func() { must(t, n.Close()) }()
	_, err = n.Propose(ctx, &cluster.CreateTopic{Name: "t", ID: id, Assignment: [][]int32{{1}, {1}}})
	must(t, err)
	must(t, n.WaitReady(ctx, id, 0))
	deleted.Store(true)
	_, err = n.Propose(ctx, &cluster.DeleteTopic{ID: id})
	must(t, err)
	must(t, n.await(ctx, func() bool { return n.Image().Deleted(id) == nil }))
}

// A single node cannot have two replicas in sync: one is enough, for the topic of
// committed offsets too.
func TestMinInsyncReplicasOfASingleNode(t *testing.T) {
	b := startBroker(t, t.TempDir(), map[string]string{"min.insync.replicas": "2", "offsets.topic.num.partitions": "1"})
	defer b.stop(t)
	c := b.client(t, kgo.AllowAutoTopicCreation())
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	must(t, c.ProduceSync(ctx, &kgo.Record{Topic: "t", Value: []byte("x")}).FirstErr())
	adm := kadm.NewClient(c)
	offsets := kadm.Offsets{}
	offsets.AddOffset("t", 0, 1, -1)
	must(t, adm.CommitAllOffsets(ctx, "g", offsets))
	committed, err := adm.FetchOffsets(ctx, "g")
	must(t, err)
	if o, ok := committed.Lookup("t", 0); !ok || o.At != 1 {
		t.Errorf("committed: %+v", committed)
	}
}

// The only replica of the topic of committed offsets is damaged. The topic can be deleted,
// and groups work again; while it is sound it cannot.
func TestDamagedOffsetsTopicIsDeleted(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	dir, static := t.TempDir(), map[string]string{"offsets.topic.num.partitions": "1"}
	commit := func(b *testBroker, group string) {
		t.Helper()
		c := b.client(t)
		defer c.Close()
		offsets := kadm.Offsets{}
		offsets.AddOffset("t", 0, 1, -1)
		must(t, kadm.NewClient(c).CommitAllOffsets(ctx, group, offsets))
	}
	remove := func(b *testBroker) error {
		t.Helper()
		c := b.client(t)
		defer c.Close()
		resp, err := kadm.NewClient(c).DeleteTopics(ctx, offsetsTopic)
		must(t, err)
		return resp[offsetsTopic].Err
	}
	b := startBroker(t, dir, static)
	id := newTopicID()
	_, err := b.node.Propose(ctx, &cluster.CreateTopic{Name: "t", ID: id, Assignment: [][]int32{{1}}})
	must(t, err)
	commit(b, "before")
	if err := remove(b); !errors.Is(err, kerr.InvalidTopicException) {
		t.Errorf("a sound one is deleted: %v", err)
	}
	old := b.node.Image().Topic(offsetsTopic).ID
	b.stop(t)
	must(t, os.WriteFile(filepath.Join(b.node.replicaDir(old, 0, 1), "manifest"), []byte("damaged"), 0o600))

	b = startBroker(t, dir, static)
	defer b.stop(t)
	must(t, b.node.WaitAllReady(ctx))
	for _, force := range []func(context.Context, [16]byte, int32) error{b.node.Force, b.node.ForceEmpty} {
		if err := force(ctx, old, 0); err == nil || !strings.Contains(err.Error(), "manifest") || !strings.Contains(err.Error(), "if its files are lost for good, delete the topic") {
			t.Errorf("recovery says: %v", err)
		}
	}
	must(t, remove(b))
	commit(b, "after")
	if now := b.node.Image().Topic(offsetsTopic); now == nil || now.ID == old {
		t.Errorf("the topic is %+v", now)
	}
	must(t, b.node.await(ctx, func() bool { return b.node.Image().Deleted(old) == nil }))
}

// New partitions are answered when they serve, whatever the old ones do.
func TestNewPartitionsDoNotWaitForOldOnes(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	b := startBroker(t, t.TempDir(), nil)
	defer b.stop(t)
	id := newTopicID()
	for _, cmd := range []cluster.Command{
		&cluster.RegisterNode{Node: cluster.Node{ID: 2, Directory: [16]byte{2}, MinFeatureLevel: LowestFeatureLevel, MaxFeatureLevel: FeatureLevel}},
		&cluster.CreateTopic{Name: "t", ID: id, Assignment: [][]int32{{2}}}, // node 2 is stopped
	} {
		_, err := b.node.Propose(ctx, cmd)
		must(t, err)
	}
	cl := b.client(t)
	defer cl.Close()
	req := kmsg.NewPtrCreatePartitionsRequest()
	req.TimeoutMillis = 60_000
	req.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: "t", Count: 2, Assignment: []kmsg.CreatePartitionsRequestTopicAssignment{{Replicas: []int32{1}}}}}
	began := time.Now()
	resp, err := req.RequestWith(ctx, cl)
	must(t, err)
	wantCode(t, "one more", resp.Topics[0].ErrorCode, nil)
	if took := time.Since(began); took >= answerWithin {
		t.Errorf("it took %v: the old partition was waited for", took)
	}
	must(t, b.node.WaitReady(ctx, id, 1))
}

// A client that knows nothing of Fanfold creates topics, produces with
// idempotence, reads, administrates; a restart keeps all of it.
func TestFranzGoOnAWholeNode(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	dir := t.TempDir()
	b := startBroker(t, dir, map[string]string{"num.partitions": "2"})
	c := b.client(t, kgo.AllowAutoTopicCreation(), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	const records = 2000
	for i := range records {
		c.Produce(ctx, &kgo.Record{Topic: "auto", Partition: int32(i % 2), Value: []byte(strconv.Itoa(i))}, func(r *kgo.Record, err error) {
			if err != nil {
				t.Errorf("record %s: %v", r.Value, err)
			}
		})
	}
	must(t, c.Flush(ctx))
	adm := kadm.NewClient(c)
	_, err := adm.CreateTopic(ctx, 3, 1, map[string]*string{"retention.ms": kadm.StringPtr("1000000")}, "made")
	must(t, err)
	_, err = adm.CreateTopic(ctx, 3, 1, nil, "made")
	if !errors.Is(err, kerr.TopicAlreadyExists) {
		t.Errorf("creating it again: %v", err)
	}
	ends, err := adm.ListEndOffsets(ctx, "auto")
	must(t, err)
	if total := sumOffsets(ends); total != records {
		t.Errorf("the ends sum up to %d; want %d", total, records)
	}
	_, err = adm.DeleteRecords(ctx, kadm.Offsets{"auto": {1: {Topic: "auto", Partition: 1, At: 500}}})
	must(t, err)
	c.Close()
	b.stop(t)

	b = startBroker(t, dir, nil)
	defer b.stop(t)
	must(t, b.node.WaitAllReady(ctx))
	c = b.client(t, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"auto": {0: kgo.NewOffset().AtStart(), 1: kgo.NewOffset().AtStart()}}))
	defer c.Close()
	var got []int
	for len(got) < records-500 {
		fetches := c.PollFetches(ctx)
		must(t, fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) {
			n, err := strconv.Atoi(string(r.Value))
			must(t, err)
			if int64(n/2) != r.Offset || int32(n%2) != r.Partition {
				t.Errorf("record %d is at %d of partition %d", n, r.Offset, r.Partition)
			}
			got = append(got, n)
		})
	}
	slices.Sort(got)
	if len(slices.Compact(got)) != records-500 {
		t.Errorf("%d different records; want %d", len(slices.Compact(got)), records-500)
	}
	adm = kadm.NewClient(c)
	configs, err := adm.DescribeTopicConfigs(ctx, "made")
	must(t, err)
	for _, cfg := range configs[0].Configs {
		if cfg.Key == "retention.ms" && cfg.MaybeValue() != "1000000" {
			t.Errorf("retention.ms is %s", cfg.MaybeValue())
		}
	}
	must(t, deleteTopic(ctx, adm, "auto"))
	topics, err := adm.ListTopics(ctx)
	must(t, err)
	if names := topics.Names(); !slices.Equal(names, []string{"made"}) {
		t.Errorf("topics are %v", names)
	}
	if _, err := adm.DescribeAllLogDirs(ctx, nil); err != nil {
		t.Errorf("describe log directories: %v", err)
	}
}

func deleteTopic(ctx context.Context, adm *kadm.Client, name string) error {
	resp, err := adm.DeleteTopic(ctx, name)
	if err != nil {
		return fmt.Errorf("delete topic: %w", err)
	}
	return resp.Err
}

func sumOffsets(offsets kadm.ListedOffsets) (total int64) {
	offsets.Each(func(o kadm.ListedOffset) { total += o.Offset })
	return total
}
