//go:build processes && !race

package gateways_test

import (
	"encoding/base64"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// createLargeQueue returns a client that compresses batches of up to 32 MiB.
func (n capped) createLargeQueue(name string) *kgo.Client {
	client, err := kgo.NewClient(kgo.SeedBrokers(n.kafka), kgo.ProducerBatchCompression(kgo.ZstdCompression()), kgo.ProducerBatchMaxBytes(32<<20))
	must(n.t, err)
	n.t.Cleanup(client.Close)
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Topics = []kmsg.CreateTopicsRequestTopic{{
		Topic: name, NumPartitions: 1, ReplicationFactor: 1,
		Configs: []kmsg.CreateTopicsRequestTopicConfig{{Name: "max.message.bytes", Value: new("16777216")}},
	}}
	must(n.t, errOf(create.RequestWith(n.t.Context(), client)))
	n.expect(http.MethodPut, "/v1/queues/"+name, `{"visibility":"1h"}`, "201")
	return client
}

// takeOnce repeats a take until it has a job. It drops the response, which may be very large.
func (n capped) takeOnce(queue string) {
	n.await("a job of "+queue, func() bool {
		request := newRequest(n.t, http.MethodPost, "http://"+n.web+"/v1/queues/"+queue+"/take?max=4&wait=10s", "")
		response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
		if err != nil {
			n.t.Error(err)
			return false
		}
		defer response.Body.Close()
		size, _ := io.Copy(io.Discard, response.Body)
		return size > 1<<20
	})
}

func runAll(clients []func()) {
	var all sync.WaitGroup
	for _, client := range clients {
		all.Go(client)
	}
	all.Wait()
}

// Each job takes a few hundred bytes in the log.
func TestCompressedJobsStayUnderAMemoryCap(t *testing.T) {
	n := startCapped(t)
	for _, load := range []struct {
		queue         string
		value         []byte
		jobs, workers int
	}{
		{"many", []byte(strings.Repeat("a", 1_000_000)), 400, 100},
		{"huge", make([]byte, 12<<20), 8, 8}, // six times as much in JSON
	} {
		records := make([]*kgo.Record, load.jobs)
		for i := range records {
			records[i] = &kgo.Record{Topic: load.queue, Value: load.value}
		}
		must(t, n.createLargeQueue(load.queue).ProduceSync(t.Context(), records...).FirstErr())
		runAll(slices.Repeat([]func(){func() { n.takeOnce(load.queue) }}, load.workers))
	}
}

func TestLargePublishesStayUnderAMemoryCap(t *testing.T) {
	n := startCapped(t)
	n.createLargeQueue("large")
	value := strings.Repeat("\xff", 15<<20)
	batch := `{"messages":[{"value_encoding":"base64","value":"` + base64.StdEncoding.EncodeToString([]byte(value)) + `"}]}`
	runAll(slices.Repeat([]func(){
		func() { n.expect(http.MethodPost, "/v1/topics/large/messages", value, "200") },
		func() { n.expect(http.MethodPost, "/v1/topics/large/batch", batch, "200") },
	}, 8))
}
