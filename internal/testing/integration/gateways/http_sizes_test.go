//go:build ci || processes

package gateways_test

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func batchOf(t *testing.T, value string) string {
	body, err := json.Marshal(map[string]any{"messages": []any{map[string]string{"value": value}}})
	must(t, err)
	return string(body)
}

func TestBodiesFollowMaxMessageBytes(t *testing.T) {
	withAPI(t, 3, `{"partitions":1}`, func(s *apiRig) {
		const size = 5 << 20
		value := strings.Repeat("v", size)
		refused := func(request, body, remedy string) {
			s.T.Helper()
			if a := s.want(2, request, body, http.StatusRequestEntityTooLarge); !strings.Contains(a.Detail, remedy) {
				s.T.Errorf("%s is refused with %q, which does not name %s", request, a.Detail, remedy)
			}
		}
		refused("POST /v1/topics/q/messages", value, "max.message.bytes")
		refused("POST /v1/topics/q/batch", batchOf(s.T, value), "max.message.bytes")
		s.want(1, "POST /v1/topics/q/batch", batchOf(s.T, strings.Repeat("\x00", 1<<20)), http.StatusOK) // 6 MiB of JSON

		s.Client = s.Connect()
		s.CreateTopic("large", 1, "max.message.bytes=6291456")
		s.want(1, "PUT /v1/queues/large", "", http.StatusCreated)
		s.Pass(time.Second)
		refused("POST /v1/topics/large/batch", strings.Repeat(" ", 33<<20), "gateways.max.bytes")
		finish := func(node int32, verb, want string) string {
			s.T.Helper()
			got := s.want(node, "POST /v1/queues/large/take?wait=20s", "", http.StatusOK).Messages
			if len(got) != 1 || *got[0].Value != want {
				s.T.Fatalf("node %d returns %d jobs, or a wrong value", node, len(got))
			}
			s.want(node, "POST /v1/queues/large/"+verb, fmt.Sprintf(`{"receipts":[%q]}`, got[0].Receipt), http.StatusOK)
			s.Pass(2 * time.Second)
			return got[0].Job
		}
		binary := base64.StdEncoding.EncodeToString([]byte(strings.Repeat("\xff", size)))
		s.want(1, "POST /v1/topics/large/batch", `{"messages":[{"value_encoding":"base64","value":"`+binary+`"}]}`, http.StatusOK)
		finish(2, "ack", binary)
		escaped := strings.Repeat("я\"\n", size/4)
		s.want(2, "POST /v1/topics/large/batch", batchOf(s.T, escaped), http.StatusOK)
		finish(3, "ack", escaped)
		s.want(3, "POST /v1/topics/large/messages", value, http.StatusOK)
		finish(1, "reject", value)
		if dead := s.want(2, "GET /v1/queues/large/messages?state=dead", "", http.StatusOK).Messages; len(dead) != 1 || *dead[0].Value != value {
			s.T.Fatalf("there are %d dead letters, or one with a wrong value", len(dead))
		}
		s.want(2, "POST /v1/queues/large/redrive", "", http.StatusOK)
		name := finish(3, "reject", value)
		s.want(1, "POST /v1/jobs/"+name+"/retry?republish=true", `{"value":"new `+value+`"}`, http.StatusOK)
		finish(2, "ack", "new "+value)
	})
}

// A take learns the size of compressed jobs by trying. It must still deliver each job once, in order, and whole.
func TestTakingCompressedJobs(t *testing.T) {
	withAPI(t, 1, `{"partitions":1}`, func(s *apiRig) {
		for _, codec := range []kgo.CompressionCodec{kgo.ZstdCompression(), kgo.GzipCompression()} {
			producer, err := kgo.NewClient(kgo.SeedBrokers(s.Addresses()...), kgo.Dialer(s.ClientHost(2).Dialer()),
				kgo.ProducerBatchCompression(codec), kgo.ProducerBatchMaxBytes(20<<20), kgo.ManualFlushing())
			must(s.T, err)
			sizes := []int{10, 200_000, 200_000, 3_000_000, 3_000_000, 10, 6_000_000, 10}
			for _, size := range sizes {
				producer.Produce(s.T.Context(), &kgo.Record{Topic: "q", Value: make([]byte, size)}, func(_ *kgo.Record, err error) { must(s.T, err) })
			}
			must(s.T, producer.Flush(s.T.Context()))
			producer.Close()
			for _, jobs := range []int{4, 2, 1, 1} { // as many as fit 4 MiB, or one
				for _, j := range s.take(1, "max=100&wait=5s", jobs) {
					if len(*j.Value) != sizes[0] || j.Deliveries != 1 {
						s.T.Errorf("job %s has %d bytes and %d deliveries; want %d and 1", j.Job, len(*j.Value), j.Deliveries, sizes[0])
					}
					sizes = sizes[1:]
					s.settle(1, "ack", j, "", http.StatusOK)
				}
			}
		}
	})
}
