//go:build ci

package broker

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/wire"
	"github.com/fanfold/fanfold/protocol"
)

// fetchRequest fetches partitions of a topic from their starts, without a
// session.
func fetchRequest(version int16, node *testNode, topic string, partitions ...int32) *kmsg.FetchRequest {
	r := kmsg.NewPtrFetchRequest()
	r.SetVersion(version)
	r.MaxWaitMillis, r.MinBytes, r.MaxBytes = 100, 1, 50<<20
	ft := kmsg.FetchRequestTopic{Topic: topic}
	if t := node.Image().Topic(topic); t != nil {
		ft.TopicID = t.ID
	}
	for _, number := range partitions {
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition, p.PartitionMaxBytes = number, 1<<20
		ft.Partitions = append(ft.Partitions, p)
	}
	r.Topics = append(r.Topics, ft)
	return r
}

func fetchedPartition(t *testing.T, resp kmsg.Response) kmsg.FetchResponseTopicPartition {
	t.Helper()
	r := resp.(*kmsg.FetchResponse)
	if r.ErrorCode != 0 || len(r.Topics) != 1 || len(r.Topics[0].Partitions) != 1 {
		t.Fatalf("answered %+v; want one partition", r)
	}
	return r.Topics[0].Partitions[0]
}

func TestFetchReadsWhatWasProduced(t *testing.T) {
	for name, node := range map[string]*testNode{"memory": newTestNode(t), "file": newFileNode(t)} {
		t.Run(name, func(t *testing.T) {
			node.topic("t", 1, nil)
			r := node.replica("t", 0)
			large := strings.Repeat("x", 100_000) // sent by sendfile where there is a file
			want := []string{"a", "b", large, "c", large + large}
			for _, v := range want {
				r.produce(t, v)
			}
			c := dial(t, testServer(t, node, Config{}))
			var got []string
			for offset := int64(0); offset < 5; {
				req := fetchRequest(12, node, "t", 0)
				req.Topics[0].Partitions[0].FetchOffset = offset
				p := fetchedPartition(t, c.receive(req, c.send(req)))
				if p.ErrorCode != 0 || p.HighWatermark != 5 || p.LastStableOffset != 5 || p.LogStartOffset != 0 {
					t.Fatalf("answered %+v", p)
				}
				values := valuesOf(t, p.RecordBatches)
				got = append(got, values...)
				offset += int64(len(values))
			}
			if !slices.Equal(got, want) {
				t.Errorf("%d values were read, or in another order; want %d", len(got), len(want))
			}
		})
	}
}

func TestFetchErrors(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 1, nil)
	node.replica("t", 0).produce(t, "a", "b", "c")
	node.replica("t", 0).DeleteRecords(2, func(int64, error) {})
	s := testServer(t, node, Config{})
	cases := []struct {
		what    string
		version int16
		change  func(*kmsg.FetchRequest)
		want    *kerr.Error
	}{
		{"below the start", 12, func(r *kmsg.FetchRequest) { r.Topics[0].Partitions[0].FetchOffset = 1 }, kerr.OffsetOutOfRange},
		{"above the end", 12, func(r *kmsg.FetchRequest) { r.Topics[0].Partitions[0].FetchOffset = 4 }, kerr.OffsetOutOfRange},
		{"no such topic", 12, func(r *kmsg.FetchRequest) { r.Topics[0].Topic = "none" }, kerr.UnknownTopicOrPartition},
		{"no such id", 13, func(r *kmsg.FetchRequest) { r.Topics[0].TopicID = host.NewTopicID() }, kerr.UnknownTopicID},
		{"no such partition", 13, func(r *kmsg.FetchRequest) { r.Topics[0].Partitions[0].Partition = 1 }, kerr.UnknownTopicOrPartition},
		{"a newer epoch", 12, func(r *kmsg.FetchRequest) { r.Topics[0].Partitions[0].CurrentLeaderEpoch = 2 }, kerr.UnknownLeaderEpoch},
	}
	for _, tc := range cases {
		t.Run(tc.what, func(t *testing.T) {
			req := fetchRequest(tc.version, node, "t", 0)
			req.MaxWaitMillis = 60_000 // errors do not wait
			req.Topics[0].Partitions[0].FetchOffset = 2
			tc.change(req)
			c := dial(t, s)
			p := fetchedPartition(t, c.receive(req, c.send(req)))
			if kerr.TypedErrorForCode(p.ErrorCode) != tc.want || len(p.RecordBatches) > 0 {
				t.Fatalf("answered %v with %d bytes; want %v", kerr.ErrorForCode(p.ErrorCode), len(p.RecordBatches), tc.want)
			}
			if tc.want == kerr.OffsetOutOfRange && p.LogStartOffset != 2 {
				t.Errorf("the log start is said to be %d; want 2", p.LogStartOffset)
			}
		})
	}
}

// The old id of a topic that was made anew is not the new topic's.
func TestFetchOfADeletedTopicsID(t *testing.T) {
	node := newTestNode(t)
	old := node.topic("t", 1, nil)
	node.replica("t", 0).produce(t, "old")
	c := dial(t, testServer(t, node, Config{}))
	req := fetchRequest(13, node, "t", 0)
	ask[*kmsg.DeleteTopicsResponse](c, 6, &kmsg.DeleteTopicsRequest{TimeoutMillis: 1000, Topics: []kmsg.DeleteTopicsRequestTopic{{TopicID: old.ID}}})
	node.topic("t", 1, nil)
	if p := fetchedPartition(t, c.receive(req, c.send(req))); p.ErrorCode != kerr.UnknownTopicID.Code {
		t.Errorf("the old id is answered %v", kerr.ErrorForCode(p.ErrorCode))
	}
	byName := fetchRequest(12, node, "t", 0)
	byName.MaxWaitMillis = 0
	if p := fetchedPartition(t, c.receive(byName, c.send(byName))); p.ErrorCode != 0 || len(p.RecordBatches) != 0 {
		t.Errorf("the new topic is answered %v with %d bytes", kerr.ErrorForCode(p.ErrorCode), len(p.RecordBatches))
	}
}

func TestFetchKeepsToItsLimits(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 3, nil)
	one := len(testBatch(t, "0123456789"))
	for number := range int32(3) {
		for range 10 {
			node.replica("t", number).produce(t, "0123456789")
		}
	}
	c := dial(t, testServer(t, node, Config{}))
	sizes := func(maxBytes, partitionMaxBytes int) (batches []int) {
		req := fetchRequest(12, node, "t", 0, 1, 2)
		req.MaxBytes = int32(maxBytes)
		for i := range req.Topics[0].Partitions {
			req.Topics[0].Partitions[i].PartitionMaxBytes = int32(partitionMaxBytes)
		}
		for _, p := range c.receive(req, c.send(req)).(*kmsg.FetchResponse).Topics[0].Partitions {
			batches = append(batches, len(p.RecordBatches)/one)
		}
		return batches
	}
	cases := []struct {
		maxBytes, partitionMaxBytes int
		want                        []int
	}{
		{1 << 20, 1 << 20, []int{10, 10, 10}},
		{1 << 20, 2*one + 1, []int{2, 2, 2}},
		{12 * one, 1 << 20, []int{10, 2, 0}},
		{1, 1 << 20, []int{1, 0, 0}},  // the first batch comes whole
		{1 << 20, 1, []int{1, 0, 0}},  // here, too
		{0, 1 << 20, []int{1, 0, 0}},  // nothing at all would never end
		{-1, 1 << 20, []int{1, 0, 0}}, // nor would less
	}
	for _, tc := range cases {
		if got := sizes(tc.maxBytes, tc.partitionMaxBytes); !slices.Equal(got, tc.want) {
			t.Errorf("%d bytes, %d a partition: %v batches; want %v", tc.maxBytes, tc.partitionMaxBytes, got, tc.want)
		}
	}
}

func TestFetchWaitsForItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := newTestNode(t)
		node.topic("t", 1, nil)
		s := pipeServer(t, node, Config{})
		c := dialPipe(t, s)
		req := fetchRequest(12, node, "t", 0)
		req.MaxWaitMillis = 5000
		began := time.Now()
		p := fetchedPartition(t, c.receive(req, c.send(req)))
		if took := time.Since(began); took != 5*time.Second {
			t.Errorf("answered after %v; want 5 s", took)
		}
		if p.ErrorCode != 0 || len(p.RecordBatches) > 0 {
			t.Errorf("answered %+v", p)
		}
		_ = c.nc.Close()
		closeServer(t, s, node)
	})
}

// A fetch does not wait for its minimum where what it reads was cut off: by the
// end of a segment, which has 1 MiB here, or by a limit.
func TestFetchWaitsOnlyForWhatMayCome(t *testing.T) {
	const size = 300_000
	one := len(testBatch(t, strings.Repeat("x", size)))
	for _, tc := range []struct {
		what                                  string
		produced                              [2]int // batches
		minBytes, partitionMaxBytes, maxBytes int
		want                                  [2]int
		waits                                 bool
	}{
		{"end of a segment", [2]int{7, 0}, 4 * one, 50 << 20, 50 << 20, [2]int{3, 0}, false},
		{"limit of a partition", [2]int{3, 0}, 2*one + 1, 2*one + 1, 50 << 20, [2]int{2, 0}, false},
		{"limit of the fetch", [2]int{2, 1}, 2*one + 1, 50 << 20, 2*one + 1, [2]int{2, 0}, false},
		{"end of the log", [2]int{2, 1}, 3*one + 1, 50 << 20, 50 << 20, [2]int{2, 1}, true},
	} {
		t.Run(tc.what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				node := newTestNode(t)
				node.topic("t", 2, nil)
				req := fetchRequest(12, node, "t", 0, 1)
				req.MaxWaitMillis, req.MinBytes, req.MaxBytes = 60_000, int32(tc.minBytes), int32(tc.maxBytes)
				for number, batches := range tc.produced {
					req.Topics[0].Partitions[number].PartitionMaxBytes = int32(tc.partitionMaxBytes)
					for range batches {
						node.replica("t", int32(number)).produce(t, strings.Repeat("x", size))
					}
				}
				s := pipeServer(t, node, Config{})
				c := dialPipe(t, s)
				began := time.Now()
				resp := c.receive(req, c.send(req)).(*kmsg.FetchResponse)
				if waited := time.Since(began) > 0; waited != tc.waits {
					t.Errorf("answered after %v", time.Since(began))
				}
				for number, want := range tc.want {
					if got := len(resp.Topics[0].Partitions[number].RecordBatches); got != want*one {
						t.Errorf("%d bytes of partition %d; want %d", got, number, want*one)
					}
				}
				_ = c.nc.Close()
				closeServer(t, s, node)
			})
		})
	}
}

func TestFetchWakesWhenThereIsEnough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := newTestNode(t)
		node.topic("t", 2, nil)
		s := pipeServer(t, node, Config{})
		c := dialPipe(t, s)
		one := len(testBatch(t, "0123456789"))
		req := fetchRequest(12, node, "t", 0, 1)
		req.MaxWaitMillis, req.MinBytes = 60_000, int32(3*one)
		node.replica("t", 0).produce(t, "0123456789") // not enough, and no reason to wait for all three
		began := time.Now()
		id := c.send(req)
		synctest.Wait()
		for _, number := range []int32{1, 0} {
			<-time.After(time.Second) // of virtual time
			if n := node.watchers(); n != 2 {
				t.Fatalf("%d watches; want 2", n)
			}
			node.replica("t", number).produce(t, "0123456789")
		}
		resp := c.receive(req, id).(*kmsg.FetchResponse)
		if took := time.Since(began); took != 2*time.Second {
			t.Errorf("answered after %v; want 2 s", took)
		}
		total := 0
		for _, p := range resp.Topics[0].Partitions {
			total += len(p.RecordBatches)
		}
		if total != 3*one {
			t.Errorf("%d bytes; want %d", total, 3*one)
		}
		_ = c.nc.Close()
		closeServer(t, s, node)
	})
}

// A client is sent to the replica in its rack unless that one lacks what it wants.
func TestFetchFromTheNearestReplica(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 1, nil)
	node.replica("t", 0).produce(t, "a", "b", "c")
	server := testServer(t, node, Config{})
	for _, tc := range []struct {
		rack         string
		reached      int64
		offset       int64
		want         int32
		wantsRecords bool
	}{
		{"r1", 3, 0, -1, true},
		{"r2", 3, 0, 2, false},
		{"r2", 3, 3, 2, false},
		{"r2", 2, 3, -1, false},
		{"r2", 2, 2, 2, false},
		{"r2", 0, 1, -1, true},
	} {
		c := dial(t, server)
		node.follow(2, "r2", tc.reached)
		req := fetchRequest(12, node, "t", 0)
		req.MaxWaitMillis, req.Rack = 0, tc.rack
		req.Topics[0].Partitions[0].FetchOffset = tc.offset
		p := fetchedPartition(t, c.receive(req, c.send(req)))
		if p.ErrorCode != 0 || p.PreferredReadReplica != tc.want || len(p.RecordBatches) > 0 != tc.wantsRecords {
			t.Errorf("%+v: answered %+v", tc, p)
		}
	}
}

func TestLeaderServesAClientThatIgnoresItsRedirect(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 1, nil)
	node.replica("t", 0).produce(t, "a", "b", "c")
	node.follow(2, "r2", 3)
	c := dial(t, testServer(t, node, Config{}))
	for i, want := range []struct {
		offset  int64
		replica int32
	}{{0, 2}, {0, -1}, {2, 2}, {2, -1}} {
		req := fetchRequest(12, node, "t", 0)
		req.Rack = "r2"
		req.Topics[0].Partitions[0].FetchOffset = want.offset
		p := fetchedPartition(t, c.receive(req, c.send(req)))
		if p.PreferredReadReplica != want.replica || len(p.RecordBatches) > 0 != (want.replica < 0) {
			t.Errorf("fetch %d has the preferred replica %d and %d bytes, want the replica %d", i, p.PreferredReadReplica, len(p.RecordBatches), want.replica)
		}
	}
}

// A client that knows of the new leader before its replica does reads what is
// committed.
func TestFetchInAnEpochThatBegins(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 1, nil)
	node.replica("t", 0).produce(t, "a")
	c := dial(t, testServer(t, node, Config{}))
	node.newest.Store(2)
	for _, tc := range []struct {
		epoch  int32
		serves bool // in epoch 1
		want   *kerr.Error
	}{
		{1, false, nil},
		{2, false, nil},
		{3, false, kerr.UnknownLeaderEpoch},
		{2, true, kerr.UnknownLeaderEpoch},
	} {
		node.replica("t", 0).setEpoch(1, tc.serves)
		req := fetchRequest(12, node, "t", 0)
		req.Topics[0].Partitions[0].CurrentLeaderEpoch = tc.epoch
		p := fetchedPartition(t, c.receive(req, c.send(req)))
		if kerr.TypedErrorForCode(p.ErrorCode) != tc.want || len(p.RecordBatches) > 0 != (tc.want == nil) {
			t.Errorf("%+v: answered %v with %d bytes", tc, kerr.ErrorForCode(p.ErrorCode), len(p.RecordBatches))
		}
	}
}

// A waiting fetch has given its frame back, which then holds another request.
func TestWaitingFetchNeedsNothingOfItsFrame(t *testing.T) {
	req := kmsg.NewPtrFetchRequest()
	req.SetVersion(fetchRackVersion)
	req.Rack = "r1"
	body := req.AppendTo(nil)
	f := &fetchCall{version: fetchRackVersion, frame: wire.NewBuffer(len(body))}
	frame := f.frame.Data
	copy(frame, body)
	f.request.SetVersion(fetchRackVersion)
	must(t, protocol.DecodeInto(&f.request, frame))
	f.slim()
	clear(frame)
	if f.rack() != "r1" {
		t.Errorf("the client's rack is %q now; want r1", f.rack())
	}
}

// A connection that ends takes its waiting fetches with it.
func TestWaitingFetchesEndWithTheirConnection(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 3, nil)
	s := testServer(t, node, Config{})
	c := dial(t, s)
	req := fetchRequest(12, node, "t", 0, 1, 2)
	req.MaxWaitMillis = 60_000
	for range 5 {
		c.send(req)
	}
	eventually(t, "all fetches wait", func() bool { return node.watchers() == 15 })
	_ = c.nc.Close()
	eventually(t, "no fetch waits", func() bool { return node.watchers() == 0 })
}

// A waiting fetch does not hold up what comes after it, but for its answer.
func TestRequestsBehindAWaitingFetchAreCarriedOut(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 1, nil)
	c := dial(t, testServer(t, node, Config{}))
	fetch := fetchRequest(12, node, "t", 0)
	fetch.MaxWaitMillis = 60_000
	fetchID := c.send(fetch)
	produce := produceRequest("t", 0, -1, testBatch(t, "wakes it"))
	produceID := c.send(produce)
	if p := fetchedPartition(t, c.receive(fetch, fetchID)); !slices.Equal(valuesOf(t, p.RecordBatches), []string{"wakes it"}) {
		t.Errorf("the fetch reads %q", valuesOf(t, p.RecordBatches))
	}
	producedPartition(t, c.receive(produce, produceID))
}

// Fetches wait while all of them together watch no more partitions than they may. One
// above that is answered at once, and what its client sends next a little later.
func TestFetchesThatMayNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := newTestNode(t)
		node.topic("t", 3, nil)
		s := pipeServer(t, node, Config{MaxWaitingPartitions: 4})
		c, other := dialPipe(t, s), dialPipe(t, s)
		req := fetchRequest(12, node, "t", 0, 1, 2)
		req.MaxWaitMillis = 60_000
		id := c.send(req)
		synctest.Wait()
		for _, want := range []time.Duration{0, unwatchedPause, unwatchedPause} {
			began := time.Now()
			other.receive(req, other.send(req))
			if took := time.Since(began); took != want {
				t.Errorf("answered after %v; want %v", took, want)
			}
		}
		if n := node.watchers(); n != 3 {
			t.Errorf("%d partitions are watched; want 3", n)
		}
		node.replica("t", 1).produce(t, "a")
		resp := c.receive(req, id).(*kmsg.FetchResponse)
		if name := resp.Topics[0].Topic; name != "t" || len(resp.Topics[0].Partitions[1].RecordBatches) == 0 {
			t.Errorf("the first is answered %+v", resp)
		}
		_, _ = c.nc.Close(), other.nc.Close()
		closeServer(t, s, node)
	})
}

// A fetch that waits does not hold up answers that are there behind it: it is
// answered with what there is.
func TestAnswersBehindAWaitingFetch(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 1, nil)
	node.topic("other", 1, nil)
	other := node.replica("other", 0)
	c := dial(t, testServer(t, node, Config{}))
	fetch := fetchRequest(12, node, "t", 0)
	fetch.MaxWaitMillis = 60_000 // longer than the client waits
	for _, hold := range []bool{false, true} {
		other.setHold(hold)
		first := produceRequest("other", 0, -1, testBatch(t, "a"))
		firstID, fetchID := c.send(first), c.send(fetch)
		eventually(t, "the fetch waits", func() bool { return node.watchers() == 1 })
		metadata := metadataOf(9, false)
		metadataID := c.send(metadata)
		other.setHold(false)
		producedPartition(t, c.receive(first, firstID))
		if p := fetchedPartition(t, c.receive(fetch, fetchID)); p.ErrorCode != 0 || len(p.RecordBatches) > 0 {
			t.Errorf("the fetch is answered %+v", p)
		}
		c.receive(metadata, metadataID)
	}
}
