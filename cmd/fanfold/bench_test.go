//go:build ci || processes

package main

import (
	"bytes"
	"context"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestBench(t *testing.T) {
	t.Parallel()
	newBroker(t)
	quick := []string{"--duration", "200ms", "--warmup", "50ms", "-r", "1", "-p", "2"}
	out := succeed(t, "", append([]string{"bench", "produce", "--rate", "2000", "--record-bytes", "100", "-z", "lz4", "--text"}, quick...)...)
	want(t, out, "produce: records of 100", "2,000 records/s", "compression lz4", "verified: ", "due to acknowledged")

	got := decode[benchReport](t, succeed(t, "", append([]string{"bench", "produce", "--one-by-one", "--clients", "3", "-o", "json"}, quick...)...))
	if r := got.Result; r == nil || r.Records == 0 || *r.Read != *r.Acked || r.Ack == nil || got.Error != "" {
		t.Errorf("%+v", got)
	}
	got = decode[benchReport](t, succeed(t, "", append([]string{"bench", "latency", "--rate", "500", "--readers", "2", "-o", "json"}, quick...)...))
	if r := got.Result; r == nil || r.EndToEnd == nil || r.EndToEnd.Count == 0 || *r.Read != *r.Acked {
		t.Errorf("%+v", got)
	}
	got = decode[benchReport](t, succeed(t, "", append([]string{"bench", "mixed", "--rate", "500", "--behind-rate", "1000", "-o", "json"}, quick...)...))
	if r := got.Result; r == nil || r.EndToEnd == nil || len(r.Background) != 1 || r.Background[0].Records == 0 {
		t.Errorf("%+v", got)
	}
	got = decode[benchReport](t, succeed(t, "", "bench", "consume", "--fill", "100KiB", "--readers", "2", "-r", "1", "-o", "json"))
	if r := got.Result; r == nil || *r.Read != *r.Acked || r.Records != 2*r.Acked.Records || r.Acked.Records < 100 {
		t.Errorf("%+v", got)
	}
	if list := succeed(t, "", "topic", "list", "-o", "json"); list != "[]\n" {
		t.Errorf("topics are left behind: %s", list)
	}
}

func TestBenchOnATopicThatExists(t *testing.T) {
	t.Parallel()
	newBroker(t)
	succeed(t, "", "topic", "create", "mine", "-p", "2", "-r", "1")
	succeed(t, "", "bench", "produce", "--topic", "mine", "--rate", "1000", "--duration", "100ms", "--warmup", "0s")
	want(t, succeed(t, "", "bench", "consume", "--topic", "mine"), "read: ", "records/s")
	if list := succeed(t, "", "topic", "list", "-o", "json"); !strings.Contains(list, `"mine"`) {
		t.Error("a topic that was there before was deleted")
	}
	fail(t, exitFailed, `topic "nowhere" does not exist`, "", "bench", "consume", "--topic", "nowhere")
}

func TestBenchWhoseTopicCannotBeDeleted(t *testing.T) {
	t.Parallel()
	cluster := newBroker(t)
	cluster.ControlKey(int16(kmsg.DeleteTopics), func(req kmsg.Request) (kmsg.Response, error, bool) {
		resp := req.ResponseKind().(*kmsg.DeleteTopicsResponse)
		for _, name := range deletedNames(req) {
			st := kmsg.NewDeleteTopicsResponseTopic()
			st.Topic, st.ErrorCode = kmsg.StringPtr(name), kerr.TopicDeletionDisabled.Code
			resp.Topics = append(resp.Topics, st)
		}
		return resp, nil, true
	})
	fail(t, exitFailed, "the topic that was created for the run could not be deleted: topic \"fanfold-bench-consume-", "", "bench", "consume", "--fill", "10KiB", "-r", "1", "-p", "1")
}

func TestBenchWithoutRights(t *testing.T) {
	t.Parallel()
	cluster := newBroker(t)
	cluster.ControlKey(int16(kmsg.CreateTopics), func(req kmsg.Request) (kmsg.Response, error, bool) {
		resp := req.ResponseKind().(*kmsg.CreateTopicsResponse)
		refused := kmsg.NewCreateTopicsResponseTopic()
		refused.Topic = req.(*kmsg.CreateTopicsRequest).Topics[0].Topic
		refused.ErrorCode = kerr.TopicAuthorizationFailed.Code
		resp.Topics = append(resp.Topics, refused)
		return resp, nil, true
	})
	var deletions atomic.Int32
	cluster.ControlKey(int16(kmsg.DeleteTopics), func(kmsg.Request) (kmsg.Response, error, bool) {
		deletions.Add(1)
		return nil, nil, false
	})
	fail(t, exitFailed, "AUTHORIZATION_FAILED", "", "bench", "produce", "-r", "1", "-p", "1")
	if deletions.Load() != 0 {
		t.Error("it deletes a topic that it could not create")
	}

	// Now it may create the topic, and not look at it.
	cluster.ControlKey(int16(kmsg.ListOffsets), func(req kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		resp := req.ResponseKind().(*kmsg.ListOffsetsResponse)
		refused := kmsg.NewListOffsetsResponseTopic()
		refused.Topic = req.(*kmsg.ListOffsetsRequest).Topics[0].Topic
		refused.Partitions = []kmsg.ListOffsetsResponseTopicPartition{{ErrorCode: kerr.TopicAuthorizationFailed.Code}}
		resp.Topics = append(resp.Topics, refused)
		return resp, nil, true
	})
	fail(t, exitFailed, "a run needs create, write, read and delete", "", "bench", "produce", "-r", "1", "-p", "1")
}

func TestBenchDeletesItsTopicAfterTheFirstBrokerHasGone(t *testing.T) {
	t.Parallel()
	cluster := newBroker(t, kfake.NumBrokers(2))
	first := cluster.ListenAddrs()[0]
	second := cluster.ListenAddrs()[1]
	removed := make(chan error, 1)
	cluster.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		cluster.DropControl()
		cluster.SleepControl(func() { removed <- cluster.RemoveNode(0) })
		return nil, nil, false
	})
	// The run itself may fail, because writes were under way.
	fanfold(t, "", "bench", "produce", "--brokers", first, "--rate", "100", "--duration", "200ms", "--warmup", "0s", "-r", "1", "-p", "1")
	select {
	case err := <-removed:
		if err != nil {
			t.Fatal(err)
		}
	default:
		t.Fatal("the run has ended before the broker")
	}
	if list := succeed(t, "", "topic", "list", "--brokers", second, "-o", "json"); list != "[]\n" {
		t.Errorf("topics are left behind: %s", list)
	}
}

// TestBenchInterruptedWhileItMakesItsTopic deletes what may have been made.
func TestBenchInterruptedWhileItMakesItsTopic(t *testing.T) {
	t.Parallel()
	cluster := newBroker(t)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	cluster.ControlKey(int16(kmsg.CreateTopics), func(kmsg.Request) (kmsg.Response, error, bool) {
		interrupt()
		return nil, nil, true // no answer
	})
	var deleted []string
	cluster.ControlKey(int16(kmsg.DeleteTopics), func(req kmsg.Request) (kmsg.Response, error, bool) {
		deleted = deletedNames(req)
		return nil, nil, false
	})
	var stderr bytes.Buffer
	status := runFor(t, ctx, []string{"bench", "produce"}, strings.NewReader(""), io.Discard, &stderr)
	if status != exitFailed || stderr.String() != "fanfold: interrupted\n" || len(deleted) != 1 {
		t.Errorf("status %d, stderr %q, deleted %q", status, stderr.String(), deleted)
	}
}

func deletedNames(req kmsg.Request) []string {
	names := slices.Clone(req.(*kmsg.DeleteTopicsRequest).TopicNames)
	for _, topic := range req.(*kmsg.DeleteTopicsRequest).Topics {
		names = append(names, *topic.Topic)
	}
	return names
}

func TestBenchWrongUsage(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		text string
		args []string
	}{
		{"--record-bytes must be at least 16", []string{"produce", "--record-bytes", "15"}},
		{"--clients must be at least 1", []string{"produce", "--clients", "0"}},
		{"--rate must be above 0", []string{"latency", "--rate", "0"}},
		{"a rate must not be negative", []string{"produce", "--rate", "-1"}},
		{"--duration must be above 0", []string{"produce", "--duration", "0s"}},
		{"--keep is for the topic made for the run", []string{"produce", "--topic", "t", "--keep"}},
		{"--verify needs a topic made for the run", []string{"produce", "--topic", "t", "--verify"}},
		{"--one-by-one excludes", []string{"produce", "--one-by-one", "--rate", "5"}},
		{"--fill", []string{"consume", "--fill", "much"}},
		{"unknown command", []string{"produc"}},
	} {
		fail(t, exitUsage, c.text, "", append([]string{"bench"}, c.args...)...)
	}
}
