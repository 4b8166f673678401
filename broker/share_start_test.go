//go:build ci

package broker

import (
	"context"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol/record"
)

// A state that takes long to load is loaded when the broker starts, before a client asks.
func TestLargeStatesAreLoadedAtTheStart(t *testing.T) {
	const delayed = 20_000
	synctest.Test(t, func(t *testing.T) {
		node := newTestNode(t)
		node.static["share.coordinator.state.topic.num.partitions"] = "2"
		k := share.Key{Group: "workers", Topic: node.topic("jobs", 1, nil).ID}
		s := pipeServer(t, node, Config{})
		jobs := testBatch(t, slices.Repeat([]string{"x"}, delayed)...)
		c := dialPipe(t, s)
		wantCode(t, "produce", producedPartition(t, c.ask(produceRequest("jobs", 0, -1, jobs))).ErrorCode, nil)
		_ = c.nc.Close()
		state, later := share.State{}, time.Now().Add(time.Hour)
		for i := range int64(delayed) {
			state.Batches = append(state.Batches, share.Batch{First: i, Last: i, NotBefore: later.Add(time.Duration(i) * time.Second)})
		}
		if _, _, err := s.queues.Store.Load(t.Context(), k, 0, 1); err != nil {
			t.Fatal(err)
		}
		stored := make(chan error)
		s.queues.Store.Save(t.Context(), share.Save{Key: k, Session: 1, Number: 1, Reset: true, Changes: state}, func(err error) { stored <- err })
		if err := <-stored; err != nil {
			t.Fatal(err)
		}
		closeServer(t, s, node)

		began := time.Now()
		s = pipeServer(t, node, Config{})
		defer closeServer(t, s, node)
		eventually(t, "the leader loads the state", func() bool { return s.queues.Hub.Find(k) != nil })
		if took := time.Since(began); took > queue.WakeInterval/2 {
			t.Errorf("the leader has begun to load the state after %v", took)
		}
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		if v, err := s.queues.Hub.Find(k).View(ctx, 0, 0); err != nil || v.Delayed != delayed {
			t.Errorf("%d records are delayed, want %d; %v", v.Delayed, delayed, err)
		}
	})
}

// A group that is to begin by time gets the records of that time, and no older ones.
func TestShareGroupBeginsByTime(t *testing.T) {
	s, topic := shareBroker(t)
	setGroup(t, s, "share.auto.offset.reset", "by_duration:PT1H")
	produce := func(age time.Duration) {
		t.Helper()
		b, err := record.NewBuilder(record.None, 0)
		must(t, err)
		b.Append(time.Now().Add(-age).UnixMilli(), nil, []byte("x"), nil)
		raw, err := b.Build(nil)
		must(t, err)
		wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, raw))).ErrorCode, nil)
	}
	produce(3 * time.Hour)
	produce(2 * time.Hour)
	produce(time.Minute)
	a := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
	if got := a.fetchSome(9); !maps.Equal(got, map[int64]int16{2: 1}) {
		t.Errorf("a has %v", got)
	}
}
