//go:build ci

package broker

import (
	"errors"
	"math"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/quota"
)

// quotaRequest sets a quota of a user.
func quotaRequest(user, key string, value float64) *kmsg.AlterClientQuotasRequest {
	req := kmsg.NewPtrAlterClientQuotasRequest()
	req.Entries = []kmsg.AlterClientQuotasRequestEntry{{
		Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: quotaUser, Name: &user}},
		Ops:    []kmsg.AlterClientQuotasRequestEntryOp{{Key: key, Value: value}},
	}}
	return req
}

func limit(node *testNode, kind quota.Kind, value float64) {
	of := quota.Entity{User: quota.Part{Match: quota.Default}}
	if kind == quota.Connections {
		of = quota.Entity{IP: quota.Part{Match: quota.Default}}
	}
	node.mustPropose(&cluster.AlterQuotas{Changes: []cluster.QuotaChange{{Of: of, Kind: kind, Value: value}}})
}

func TestQuotaThatIsNoNumber(t *testing.T) {
	c := dial(t, testServer(t, newTestNode(t), Config{}))
	for _, value := range []float64{math.NaN(), math.Inf(1), 0, -1} {
		got := c.ask(quotaRequest("alice", "producer_byte_rate", value)).(*kmsg.AlterClientQuotasResponse).Entries[0]
		wantCode(t, "quota", got.ErrorCode, kerr.InvalidRequest)
	}
	wantCode(t, "quota", c.ask(quotaRequest("alice", "producer_byte_rate", 5)).(*kmsg.AlterClientQuotasResponse).Entries[0].ErrorCode, nil)
	req := kmsg.NewPtrDescribeClientQuotasRequest()
	req.Components = []kmsg.DescribeClientQuotasRequestComponent{{EntityType: quotaUser, MatchType: 2}}
	if all := c.ask(req).(*kmsg.DescribeClientQuotasResponse).Entries; len(all) != 1 || *all[0].Entity[0].Name != "alice" || all[0].Values[0].Value != 5 {
		t.Errorf("the quotas are %+v", all)
	}
	req.Components[0].MatchType = 1
	if all := c.ask(req).(*kmsg.DescribeClientQuotasResponse).Entries; len(all) != 0 {
		t.Errorf("the defaults are %+v", all)
	}
}

// A client that takes no notice of a throttle sends on at once. Its next request is not read
// before the time is over.
func TestClientThatIgnoresThrottling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := newTestNode(t)
		node.topic("t", 1, nil)
		s := pipeServer(t, node, Config{})
		limit(node, quota.ProducerBytes, 1000)
		c := dialPipe(t, s)
		began, throttled := time.Now(), false
		const produces = 40
		for range produces {
			resp := c.ask(produceRequest("t", 0, -1, testBatch(t, strings.Repeat("x", 1000)))).(*kmsg.ProduceResponse)
			wantCode(t, "produce", resp.Topics[0].Partitions[0].ErrorCode, nil)
			throttled = throttled || resp.ThrottleMillis > 0
		}
		// More than 1,000 bytes a request, 10 s of which are saved up.
		if took := time.Since(began); took < (produces-12)*time.Second || !throttled {
			t.Errorf("%d requests took %v; throttled: %v", produces, took, throttled)
		}
		_ = c.nc.Close()
		closeServer(t, s, node)
	})
}

func TestConsumerQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := newTestNode(t)
		node.topic("t", 1, nil)
		s := pipeServer(t, node, Config{})
		c := dialPipe(t, s)
		producedPartition(t, c.ask(produceRequest("t", 0, -1, testBatch(t, strings.Repeat("x", 20_000)))))
		limit(node, quota.ConsumerBytes, 1000)
		fetch := func() (bytes int, throttle int32) {
			resp := c.ask(fetchRequest(12, node, "t", 0)).(*kmsg.FetchResponse)
			for _, topic := range resp.Topics {
				bytes += len(topic.Partitions[0].RecordBatches)
			}
			return bytes, resp.ThrottleMillis
		}
		if n, _ := fetch(); n < 20_000 {
			t.Errorf("the first fetch got %d bytes", n)
		}
		// The debt of ten seconds is paid in short waits, between which the client can send its heartbeats.
		began := time.Now()
		n, throttle := fetch()
		for ; n == 0; n, throttle = fetch() {
			if throttle > 2000 || throttle == 0 && time.Since(began) < 9*time.Second {
				t.Fatalf("after %v a fetch got nothing, and has to wait %d ms", time.Since(began), throttle)
			}
		}
		if took := time.Since(began); n < 20_000 || throttle != 0 || took < 9*time.Second || took > 12*time.Second {
			t.Errorf("after %v a fetch got %d bytes, and has to wait %d ms", took, n, throttle)
		}
		_ = c.nc.Close()
		closeServer(t, s, node)
	})
}

// A fetch gets no more than what the quota allows soon. Otherwise a client would have to wait for
// minutes after it, without a heartbeat if it has only this connection.
func TestFetchesAreAsSmallAsTheirQuota(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := newTestNode(t)
		node.topic("t", 1, nil)
		s := pipeServer(t, node, Config{})
		c := dialPipe(t, s)
		const batches, batchBytes = 100, 1000
		for range batches {
			producedPartition(t, c.ask(produceRequest("t", 0, -1, testBatch(t, strings.Repeat("x", batchBytes)))))
		}
		const perSecond = 2000
		limit(node, quota.ConsumerBytes, perSecond)
		began, offset, longest := time.Now(), int64(0), int32(0)
		for offset < batches {
			req := fetchRequest(12, node, "t", 0)
			req.Topics[0].Partitions[0].FetchOffset = offset
			resp := c.ask(req).(*kmsg.FetchResponse)
			longest = max(longest, resp.ThrottleMillis)
			for _, topic := range resp.Topics {
				offset += int64(len(valuesOf(t, topic.Partitions[0].RecordBatches)))
			}
		}
		if took := time.Since(began); longest > 3000 || took < (batches*batchBytes/perSecond-15)*time.Second {
			t.Errorf("the client had to wait up to %d ms at once, and %v in all", longest, took)
		}
		_ = c.nc.Close()
		closeServer(t, s, node)
	})
}

func TestMutationQuota(t *testing.T) {
	node := newTestNode(t)
	s := testServer(t, node, Config{})
	limit(node, quota.Mutations, 1)
	c := dial(t, s)
	create := func(version int16, name string, partitions int32) (int16, int32) {
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Version, req.TimeoutMillis = version, 1000
		req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: name, NumPartitions: partitions, ReplicationFactor: 1}}
		resp := c.ask(req).(*kmsg.CreateTopicsResponse)
		return resp.Topics[0].ErrorCode, resp.ThrottleMillis
	}
	code, _ := create(7, "a", 30)
	wantCode(t, "the first topic", code, nil)
	code, throttle := create(7, "b", 1)
	if wantCode(t, "the second topic", code, kerr.ThrottlingQuotaExceeded); throttle < 15_000 {
		t.Errorf("it has to wait %d ms", throttle)
	}
}

// ended reports whether the broker has closed a connection, or does so soon.
func ended(c *testClient) bool {
	_ = c.nc.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
	_, err := c.nc.Read(make([]byte, 1))
	return !errors.Is(err, os.ErrDeadlineExceeded)
}

func TestConnectionQuota(t *testing.T) {
	node := newTestNode(t)
	s := testServer(t, node, Config{})
	limit(node, quota.Connections, 0.1)
	served := 0
	for range 10 {
		c := dial(t, s)
		if _, err := c.nc.Write(make([]byte, 1)); err == nil && !ended(c) {
			served++
		}
	}
	if served != 2 {
		t.Errorf("%d connections are served", served)
	}
}
