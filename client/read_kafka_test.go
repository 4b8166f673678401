//go:build ci

package client_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestReadPausesAfterAnEmptyResponse(t *testing.T) {
	t.Parallel()
	for name, topics := range map[string]func(*kmsg.FetchRequest) []kmsg.FetchResponseTopic{
		"no partition": func(*kmsg.FetchRequest) []kmsg.FetchResponseTopic { return nil },
		"no records": func(req *kmsg.FetchRequest) []kmsg.FetchResponseTopic {
			partitions := []kmsg.FetchResponseTopicPartition{kmsg.NewFetchResponseTopicPartition()}
			return []kmsg.FetchResponseTopic{{Topic: "events", TopicID: req.Topics[0].TopicID, Partitions: partitions}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			kafka, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "events"))
			must(t, err)
			defer kafka.Close()
			c, log := loggingClient(t, kafka.ListenAddrs())
			defer c.Close()
			publish(t, c, "events", "a")
			var fetches atomic.Int32
			kafka.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
				kafka.KeepControl()
				resp := req.ResponseKind().(*kmsg.FetchResponse)
				resp.Topics = topics(req.(*kmsg.FetchRequest))
				return resp, nil, fetches.Add(1) <= 3
			})
			if got := valuesOf(readAll(t, c, "events", time.Time{}, time.Time{})); got != "a" {
				t.Errorf("Read returns %q", got)
			}
			if log.count("waiting for it") != 1 {
				t.Errorf("Read has not waited after the empty responses; the log has:\n%s", &log.text)
			}
		})
	}
}
