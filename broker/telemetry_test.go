//go:build ci

package broker

import (
	"bytes"
	"compress/gzip"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/protocol/record"
)

// aGauge is what a client pushes: org.apache.kafka.a is 1.
var aGauge = []byte("\x0a\x25\x12\x23\x12\x21\x0a\x12org.apache.kafka.a\x2a\x0b\x0a\x09\x21\x00\x00\x00\x00\x00\x00\xf0\x3f")

func gzipped(t *testing.T, b []byte) []byte {
	t.Helper()
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, err := w.Write(b)
	must(t, err)
	must(t, w.Close())
	return out.Bytes()
}

func subscribe(t *testing.T, c *testClient, name string, configs ...string) {
	t.Helper()
	r := kmsg.NewIncrementalAlterConfigsRequestResource()
	r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeClientMetrics, name
	for i := 0; i < len(configs); i += 2 {
		r.Configs = append(r.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: configs[i], Value: &configs[i+1]})
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = append(req.Resources, r)
	wantCode(t, "a subscription", ask[*kmsg.IncrementalAlterConfigsResponse](c, 1, req).Resources[0].ErrorCode, nil)
}

func TestClientsPushMetrics(t *testing.T) {
	registry := prometheus.NewRegistry()
	s := testServer(t, newTestNode(t), Config{Registerer: registry, MaxTelemetryBytes: 1000})
	admin := dial(t, s)
	subscribe(t, admin, "mine", "metrics", "org.apache.kafka.", "interval.ms", "3600000", "match", "client_id=te.*,client_source_address=127.0.0.1")
	subscribe(t, admin, "others", "metrics", "*", "match", "client_id=te")
	// begin is a new client with what it was told.
	begin := func() (*testClient, *kmsg.PushTelemetryRequest) {
		c := dial(t, s)
		resp := ask[*kmsg.GetTelemetrySubscriptionsResponse](c, 0, kmsg.NewPtrGetTelemetrySubscriptionsRequest())
		if len(resp.RequestedMetrics) != 1 || resp.RequestedMetrics[0] != "org.apache.kafka." || resp.PushIntervalMillis != 3_600_000 || resp.TelemetryMaxBytes != 1000 {
			t.Fatalf("told %+v", resp)
		}
		push := kmsg.NewPtrPushTelemetryRequest()
		push.ClientInstanceID, push.SubscriptionID, push.Metrics = resp.ClientInstanceID, resp.SubscriptionID, aGauge
		return c, push
	}
	for _, tc := range []struct {
		name   string
		change func(*kmsg.PushTelemetryRequest)
		want   *kerr.Error
	}{
		{"plain", func(*kmsg.PushTelemetryRequest) {}, nil},
		{"gzip", func(r *kmsg.PushTelemetryRequest) {
			r.CompressionType, r.Metrics = int8(record.Gzip), gzipped(t, aGauge)
		}, nil},
		{"no instance", func(r *kmsg.PushTelemetryRequest) { r.ClientInstanceID = [16]byte{} }, kerr.InvalidRequest},
		{"another subscription", func(r *kmsg.PushTelemetryRequest) { r.SubscriptionID++ }, kerr.UnknownSubscriptionID},
		{"an unknown codec", func(r *kmsg.PushTelemetryRequest) { r.CompressionType = 9 }, kerr.UnsupportedCompressionType},
		{"too large", func(r *kmsg.PushTelemetryRequest) { r.Metrics = make([]byte, 1001) }, kerr.TelemetryTooLarge},
		{"too large decompressed", func(r *kmsg.PushTelemetryRequest) {
			r.CompressionType, r.Metrics = int8(record.Gzip), gzipped(t, make([]byte, 100_000))
		}, kerr.TelemetryTooLarge},
		{"not compressed", func(r *kmsg.PushTelemetryRequest) { r.CompressionType = int8(record.Zstd) }, kerr.InvalidRecord},
		{"no metrics", func(r *kmsg.PushTelemetryRequest) { r.Metrics = []byte("metrics") }, kerr.InvalidRecord},
	} {
		t.Run(tc.name, func(t *testing.T) {
			c, push := begin()
			tc.change(push)
			wantCode(t, "a push", ask[*kmsg.PushTelemetryResponse](c, 0, push).ErrorCode, tc.want)
		})
	}
	c, push := begin()
	wantCode(t, "the first push", ask[*kmsg.PushTelemetryResponse](c, 0, push).ErrorCode, nil)
	wantCode(t, "one at once", ask[*kmsg.PushTelemetryResponse](c, 0, push).ErrorCode, kerr.ThrottlingQuotaExceeded)
	push.Terminating = true
	wantCode(t, "the last one", ask[*kmsg.PushTelemetryResponse](c, 0, push).ErrorCode, nil)
	wantCode(t, "one after the last", ask[*kmsg.PushTelemetryResponse](c, 0, push).ErrorCode, kerr.InvalidRequest)

	// librdkafka sends null, and names a codec, if it has none of the metrics.
	c, push = begin()
	push.CompressionType, push.Metrics = int8(record.Zstd), nil
	b, id := c.encode(push)
	b[len(b)-2] = 0 // the length, before the tagged fields
	c.write(b)
	wantCode(t, "a push of null", c.receive(push, id).(*kmsg.PushTelemetryResponse).ErrorCode, nil)

	const shown = 3 // plain, gzip and the last client
	families, err := registry.Gather()
	must(t, err)
	at := slices.IndexFunc(families, func(f *dto.MetricFamily) bool { return f.GetName() == "kafka_client_a" })
	if at < 0 || len(families[at].Metric) != shown {
		t.Errorf("metrics of %d clients are wanted in %v", shown, families)
	}
}

func TestPatternsOfClientMetricsAreLimited(t *testing.T) {
	node := newTestNode(t)
	set := func(name, match string) error {
		change := newConfigChange(&conn{srv: &Server{node: servedNode{node}}}, false, false)
		_, err := change.command(kmsg.ConfigResourceTypeClientMetrics, name, []cluster.ConfigOp{{Name: "match", Value: match}})
		return err
	}
	const huge = "client_id=a|(?:abcdefghijklmnopqrst){1000}"
	if err := set("old", huge); err == nil || !strings.Contains(err.Error(), "too large") {
		t.Errorf("a new pattern: %v", err)
	}
	for i := range 14 { // as an earlier release has stored them
		node.mustPropose(&cluster.AlterClientMetrics{Subscription: strconv.Itoa(i), Ops: []cluster.ConfigOp{{Name: "match", Value: huge}}})
	}
	must(t, set("0", huge))
	if !configs.EffectiveClientMetrics(map[string]string{"match": huge}).Match["client_id"].MatchString("a") {
		t.Error("a stored pattern does not match")
	}
	if err := set("more", "client_id=a"); err == nil || !strings.Contains(err.Error(), "together") {
		t.Errorf("one more pattern: %v", err)
	}
}
