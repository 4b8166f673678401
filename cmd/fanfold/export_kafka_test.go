//go:build ci || processes

package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// describeTopicsAsKafka3 makes a broker report 90 days as a default, as Kafka does with log.retention.hours.
func describeTopicsAsKafka3(cluster *kfake.Cluster, codes map[string]int16) {
	cluster.ControlKey(kmsg.DescribeConfigs.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		req := r.(*kmsg.DescribeConfigsRequest)
		resp := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
		for _, asked := range req.Resources {
			if asked.ResourceType != kmsg.ConfigResourceTypeTopic {
				return nil, nil, false
			}
			out := kmsg.DescribeConfigsResponseResource{ResourceType: asked.ResourceType, ResourceName: asked.ResourceName, ErrorCode: codes[asked.ResourceName]}
			for name, value := range map[string]string{
				"cleanup.policy": "delete", "retention.ms": "7776000000", "flush.messages": "9223372036854775807", "vendor.tier": "gold",
			} {
				out.Configs = append(out.Configs, kmsg.DescribeConfigsResponseResourceConfig{Name: name, Value: &value, Source: kmsg.ConfigSourceDefaultConfig})
			}
			resp.Resources = append(resp.Resources, out)
		}
		return resp, nil, true
	})
}

func TestExportOfKafkaHasTheConfigsInEffect(t *testing.T) {
	t.Parallel()
	topics := []string{"__remote_log_metadata"}
	for i := range 501 { // more than one request describes
		topics = append(topics, fmt.Sprintf("t%03d", i))
	}
	describeTopicsAsKafka3(newBroker(t, kfake.SeedTopics(2, topics...)), nil)
	succeed(t, "", "quota", "set", "--user", "shop", "produce=1MiB")
	succeed(t, "", "quota", "set", "--address", "db.example", "connections=5")
	succeed(t, "a long password\n", "user", "create", "shop")

	r := fanfold(t, "", "export")
	want(t, r.stdout, "name: t500\n    partitions: 2\n", "produce: 1MiB", "- name: shop")
	want(t, r.stderr, "t004 and 496 more differ: vendor.tier=gold is left out", "quota address db.example is left out", "user shop has a password")
	if n := strings.Count(r.stdout, `retention.ms: "7776000000"`); n != 501 || r.status != exitOK {
		t.Errorf("%d topics keep records for 90 days, want 501; status %d, %s", n, r.status, r.stderr)
	}
	for _, wrong := range []string{"flush.messages", "replicas:", "address: db.example", "will refuse"} {
		if strings.Contains(r.stdout+r.stderr, wrong) {
			t.Errorf("the export has %q", wrong)
		}
	}
}

func TestExportOfKafkaFailsIfATopicCannotBeDescribed(t *testing.T) {
	t.Parallel()
	describeTopicsAsKafka3(newBroker(t, kfake.SeedTopics(1, "orders")), map[string]int16{"orders": kerr.UnknownServerError.Code})
	fail(t, exitFailed, "export topic orders", "", "export", "--partial")
}

func TestExportOfKafkaSaysThatTopicsAreHidden(t *testing.T) {
	t.Parallel()
	onTopic := func(name string, op kmsg.ACLOperation, allow bool) kfake.ACL {
		return kfake.ACL{Resource: kmsg.ACLResourceTypeTopic, Name: name, Pattern: kmsg.ACLResourcePatternTypeLiteral, Operation: op, Allow: allow}
	}
	all := onTopic("*", kmsg.ACLOperationAll, true)
	for name, test := range map[string]struct {
		rules []kfake.ACL
		lacks string
	}{
		"nothing":     {[]kfake.ACL{all}, ""},
		"not allowed": {[]kfake.ACL{onTopic("orders", kmsg.ACLOperationAll, true)}, "describe on all topics"},
		"denied":      {[]kfake.ACL{all, onTopic("secret", kmsg.ACLOperationAll, false)}, "describe on all topics"},
		"its configs": {[]kfake.ACL{all, onTopic("secret", kmsg.ACLOperationDescribeConfigs, false)}, "describe-configs on topic secret"},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := all
			cluster.Resource = kmsg.ACLResourceTypeCluster
			cluster.Name = "kafka-cluster"
			newBroker(t, kfake.SeedTopics(1, "orders", "secret"), kfake.EnableSASL(), kfake.EnableACLs(),
				kfake.User("SCRAM-SHA-512", "reader", "pw", append(test.rules, cluster)...))
			password := filepath.Join(t.TempDir(), "password")
			if err := os.WriteFile(password, []byte("pw"), 0o600); err != nil {
				t.Fatal(err)
			}
			export := []string{"export", "--user", "reader", "--password-file", password}
			if test.lacks == "" {
				want(t, succeed(t, "", export...), "name: orders", "name: secret", "name: reader")
				return
			}
			fail(t, exitFailed, "an export needs "+test.lacks, "", export...)
			want(t, succeed(t, "", append(export, "--partial")...), "name: orders", "# topics may be missing, because you lack "+test.lacks)
		})
	}
}
