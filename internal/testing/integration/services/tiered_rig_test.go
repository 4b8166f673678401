//go:build ci || processes

package services_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/formats/manifest"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
	"github.com/fanfold/fanfold/internal/testing/storetest"
	"github.com/fanfold/fanfold/partition"
)

// The special timestamps of ListOffsets.
const (
	latest = -1 - iota
	earliest
	largestTime
	earliestLocal
	latestTiered
	earliestPending
)

// topic is the one that most tests have. It has one partition.
const topic = "orders"

type tieredRig struct {
	*simrig.Rig
	store   *storetest.Store
	written []*kgo.Record // what a reader of the topic must get
}

// withStore calls a test in virtual time, with a new cluster and store.
func withStore(t *testing.T, nodes int, test func(r *tieredRig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(startTiered(t, nodes, storetest.New(), nil)) })
}

func startTiered(t *testing.T, nodes int, store *storetest.Store, from *backup.Backup) *tieredRig {
	t.Helper()
	return &tieredRig{store: store, Rig: simrig.Start(t, from, simtest.Config{Seed: longtest.Seed(t), Nodes: nodes, Store: store, AMQP: true, Static: map[string]string{
		"log.retention.check.interval.ms": "1000", "log.segment.delete.delay.ms": "1000", "auto.leader.rebalance.enable": "false",
		"remote.log.manager.task.interval.ms": "500", "remote.storage.cache.bytes": "16777216",
	}})}
}

// tiered returns the configs of a topic whose records leave the disks after three seconds.
func tiered(more ...string) []string {
	return append([]string{"remote.storage.enable=true", "local.retention.ms=3000", "retention.ms=-1"}, more...)
}

func (r *tieredRig) want(what string, got, want any) {
	r.T.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		r.T.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

func (r *tieredRig) wantText(got any, part string) {
	r.T.Helper()
	if !strings.Contains(fmt.Sprint(got), part) {
		r.T.Fatalf("%q lacks %q", fmt.Sprint(got), part)
	}
}

func (r *tieredRig) alter(configs ...string) error {
	var changes []kadm.AlterConfig
	for _, config := range configs {
		name, value, _ := strings.Cut(config, "=")
		changes = append(changes, kadm.AlterConfig{Name: name, Value: &value})
	}
	answers, err := r.Client.Admin.AlterTopicConfigs(r.T.Context(), changes, topic)
	r.Must(err)
	if a := answers[0]; a.Err != nil {
		return fmt.Errorf("%w: %s", a.Err, a.ErrMessage)
	}
	return nil
}

// write adds a record of 1 KB every half second, so four make a segment. Their timestamps are out of order.
func (r *tieredRig) write(records int) {
	r.T.Helper()
	c := r.Connect()
	defer c.Close()
	for range records {
		n := len(r.written)
		rec := &kgo.Record{Topic: topic, Value: fmt.Appendf(nil, "%-1000d", time.Now().UnixNano()), Timestamp: time.Now().Add(time.Duration(n%3) * -700 * time.Millisecond)}
		r.Must(c.ProduceSync(r.T.Context(), rec).FirstErr())
		r.written = append(r.written, rec)
		r.Pass(500 * time.Millisecond)
	}
}

// fill makes the topic, with records that are only in the store.
func (r *tieredRig) fill(records int, configs ...string) {
	r.T.Helper()
	r.CreateTopic(topic, 1, tiered(configs...)...)
	r.write(records)
	r.awaitDropped()
}

func (r *tieredRig) awaitDropped() {
	r.T.Helper()
	r.Await("the records have left all disks", func() bool { return r.localBytes() == 0 })
}

func (r *tieredRig) localBytes() (sum int64) {
	for id := range r.Nodes {
		if p := replicaOn(r.Node(id + 1)); p != nil {
			for _, s := range p.Log().Segments() {
				sum += s.Bytes
			}
		}
	}
	return sum
}

func replicaOn(n *simtest.Node) *partition.Partition {
	replica, _ := n.Local().Replica(n.Local().Image().Topic(topic).ID, 0) // nil if it has none
	p, _ := replica.(*partition.Partition)
	return p
}

func (r *tieredRig) leading() *partition.Partition { return replicaOn(r.LeaderOf(topic)) }

// reader gets an error where a usual consumer would skip records.
func (r *tieredRig) reader(from int64) *admin.Client {
	return r.Connect(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().At(from)}}), kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(500*time.Millisecond), kgo.MetadataMinAge(time.Second))
}

// poll returns when it has that many records, or after a minute.
func (r *tieredRig) poll(c *admin.Client, records int) (all []*kgo.Record) {
	r.T.Helper()
	ctx, cancel := context.WithTimeout(r.T.Context(), time.Minute)
	defer cancel()
	for len(all) < records && ctx.Err() == nil {
		fetched := c.PollFetches(ctx)
		if err := fetched.Err(); ctx.Err() == nil && !kerr.IsRetriable(err) {
			r.Must(err)
		}
		all = append(all, fetched.Records()...)
	}
	return all
}

func (r *tieredRig) wantRecords(got, want []*kgo.Record) {
	r.T.Helper()
	list := func(records []*kgo.Record) (all []string) {
		for _, rec := range records {
			all = append(all, fmt.Sprintf("%d:%d:%x", rec.Offset, rec.Timestamp.UnixMilli(), objectstore.Hash(rec.Value)))
		}
		return all
	}
	r.want("offsets, times and hashes", list(got), list(want))
}

// wantFrom checks what a new reader gets from an offset on.
func (r *tieredRig) wantFrom(offset int64) {
	r.T.Helper()
	c := r.reader(offset)
	defer c.Close()
	want := r.written[slices.IndexFunc(r.written, func(rec *kgo.Record) bool { return rec.Offset >= offset }):]
	r.wantRecords(r.poll(c, len(want)), want)
}

func (r *tieredRig) offset(timestamp int64) int64 {
	r.T.Helper()
	req, at := kmsg.NewPtrListOffsetsRequest(), kmsg.NewListOffsetsRequestTopicPartition()
	at.Timestamp = timestamp
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{at}}}
	answer := r.askLeader(req).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]
	r.Must(kerr.ErrorForCode(answer.ErrorCode))
	return answer.Offset
}

func (r *tieredRig) askLeader(req kmsg.Request) kmsg.Response {
	r.T.Helper()
	resp, err := r.Client.Broker(int(r.LeaderOf(topic).ID)).RetriableRequest(r.T.Context(), req)
	r.Must(err)
	return resp
}

func (r *tieredRig) deleteBefore(offset int64) {
	r.T.Helper()
	deleted, err := r.Connect().Admin.DeleteRecords(r.T.Context(), kadm.Offsets{topic: {0: {Topic: topic, At: offset}}})
	r.Must(errors.Join(err, deleted.Error()))
}

func (r *tieredRig) deleteTopic() {
	r.T.Helper()
	_, err := r.Client.Admin.DeleteTopic(r.T.Context(), topic)
	r.Must(err)
	r.written = nil
}

// failOver kills the leader, and starts it again when another replica leads.
func (r *tieredRig) failOver() {
	r.T.Helper()
	old := r.LeaderOf(topic)
	old.Kill(crashfs.DropAll, false)
	r.Await("another replica leads", func() bool {
		return replicaOn(r.Node(old.ID%3+1)).Serving() || replicaOn(r.Node((old.ID+1)%3+1)).Serving()
	})
	r.Mend()
}

func (r *tieredRig) blackOut() {
	for id := range r.Nodes {
		r.Node(id+1).Kill(crashfs.DropAll, true)
	}
}

// keys lists the store, without the marks of its users.
func (r *tieredRig) keys() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(r.store.Objects())), isMark)
}

func isMark(key string) bool { return strings.Contains(key, "/marks") }

// keyOf follows docs/internals/format.md.
func (r *tieredRig) keyOf(ref manifest.Ref) string {
	local := r.Node(1).Local()
	return fmt.Sprintf("tiered/%s/%x/0-%016x/%d-%016x", local.ClusterID(), [16]byte(local.Image().Topic(topic).ID), ref.Dir, ref.From, ref.Hash)
}

// wantTidy checks that the store comes to have only what the manifest lists, and that this has no gap or overlap.
func (r *tieredRig) wantTidy() {
	r.T.Helper()
	r.Await("there is no garbage", func() bool {
		for _, g := range r.leading().Manifest().Garbage {
			r.Pass(time.Until(time.UnixMilli(g.Due)) + 5*time.Second)
		}
		m := r.leading().Manifest()
		return len(m.Garbage) == 0 && m.Uploading == 0
	})
	var listed []string
	stored, end := r.store.Objects(), int64(-1)
	open := func(ref manifest.Ref) (*manifest.Index, error) {
		listed = append(listed, r.keyOf(ref))
		return ref.DecodeIndex(stored[r.keyOf(ref)])
	}
	for o, err := range r.leading().Manifest().Roots.Objects(0, manifest.AnyTime, open) {
		r.Must(err)
		if end >= 0 {
			r.want("the start of an object", o.From, end)
		}
		listed, end = append(listed, r.keyOf(o.Ref)), o.End
	}
	r.want("the store", r.keys(), slices.Sorted(slices.Values(listed)))
}

// watch sets a fault. The result lists the keys of the requests with a verb since then.
func (r *tieredRig) watch(verb string, fault storetest.Fault) (keys func() []string) {
	var mu sync.Mutex
	var seen []string
	r.store.SetFault(func(ctx context.Context, req storetest.Request, do func() error) error {
		mu.Lock()
		if req.Verb == verb && !isMark(req.Key) {
			seen = append(seen, req.Key)
		}
		mu.Unlock()
		return fault(ctx, req, do)
	})
	return func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Sorted(slices.Values(seen))
	}
}

func (r *tieredRig) problems() string {
	r.T.Helper()
	status, err := admin.CheckCluster(r.T.Context(), r.Client)
	r.Must(err)
	return fmt.Sprint(status.Problems)
}
