//go:build ci || processes

package main

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
)

func TestTopicLife(t *testing.T) {
	t.Parallel()
	newBroker(t)
	out := succeed(t, "", "topic", "create", "orders", "clicks", "-p", "4", "-r", "1", "-c", "retention.ms=7d", "-c", "segment.bytes=256MiB")
	want(t, out, "created orders: 4 partitions, 1 replica\n", "created clicks: 4 partitions")
	fail(t, exitFailed, `topic "orders" exists already; --if-not-exists ignores that`, "", "topic", "create", "orders")
	want(t, succeed(t, "", "topic", "create", "orders", "fresh", "--if-not-exists"), "orders exists already", "created fresh: 3 partitions")
	want(t, succeed(t, "", "topic", "create", "maybe", "--validate-only", "-p", "2"), "maybe would be created: 2 partitions")

	list := decode[[]admin.ListedTopic](t, succeed(t, "", "topic", "list", "-o", "json"))
	if len(list) != 3 || list[0].Name != "clicks" || list[0].Partitions != 4 || list[0].Replicas != 1 || list[0].ID == "" {
		t.Errorf("%+v", list)
	}
	if got := succeed(t, "", "topic", "list", "o*"); got != "NAME    PARTITIONS  REPLICAS  STATUS\norders           4         1  ok\n" {
		t.Errorf("list is\n%s", got)
	}
	if got := succeed(t, "", "topic", "list", "none*", "-o", "json"); got != "[]\n" {
		t.Errorf("an empty list is %q", got)
	}

	succeed(t, "a\nb\nc\n", "produce", "orders", "-p", "2")
	out = succeed(t, "", "topic", "describe", "orders")
	want(t, out, "PARTITION  LEADER  EPOCH  REPLICAS  ISR  OFFLINE  START  END", "retention.ms   604800000 (7d)      topic", "segment.bytes  268435456 (256MiB)  topic", "durability  ")
	d := decode[[]admin.DescribedTopic](t, succeed(t, "", "topic", "describe", "orders", "-o", "json"))[0]
	if p := d.Partitions[2]; len(d.Partitions) != 4 || p.End == nil || *p.End != 3 || *p.Start != 0 || p.Size == nil || *p.Size == 0 {
		t.Errorf("%+v", d.Partitions)
	}
	if len(d.Configs) != 2 || d.Configs[0].Source != "topic" {
		t.Errorf("%+v", d.Configs)
	}
	if all := decode[[]admin.DescribedTopic](t, succeed(t, "", "topic", "describe", "orders", "--all", "-o", "json"))[0]; len(all.Configs) < 10 {
		t.Errorf("--all shows %d configs", len(all.Configs))
	}
	fail(t, exitFailed, `topic "nowhere" does not exist; create it with: fanfold topic create nowhere`, "", "topic", "describe", "nowhere")

	out = succeed(t, "", "topic", "alter", "orders", "-c", "retention.ms=30d", "--delete-config", "segment.bytes", "-p", "6")
	want(t, out, "CONFIG         BEFORE              AFTER\n", "partitions     4                   6\n", "retention.ms   604800000 (7d)      2592000000 (30d)\n", "segment.bytes  268435456 (256MiB)  104857600 (100MiB)\n")
	fail(t, exitFailed, "cannot have fewer", "", "topic", "alter", "orders", "-p", "2")
	fail(t, exitFailed, `topic "orders" has no config retention.mss`, "", "topic", "alter", "orders", "-p", "7", "--delete-config", "retention.mss")
	fail(t, exitFailed, "does not exist", "", "topic", "alter", "nowhere", "-p", "2")
	altered := decode[admin.AlteredTopic](t, succeed(t, "", "topic", "alter", "orders", "-c", "retention.ms=1d", "--validate-only", "-o", "json"))
	if altered.Applied || len(altered.Changes) != 1 || altered.Changes[0] != (admin.TopicChanged{What: "retention.ms", Before: "2592000000", After: "86400000"}) {
		t.Errorf("%+v", altered)
	}
	if d := decode[[]admin.DescribedTopic](t, succeed(t, "", "topic", "describe", "orders", "-o", "json"))[0]; len(d.Partitions) != 6 || *d.Configs[0].Value != "2592000000" {
		t.Errorf("after alter: %+v", d)
	}

	want(t, succeed(t, "", "topic", "delete", "orders", "clicks"), "deleted clicks\ndeleted orders\n")
	fail(t, exitFailed, `topic "orders" does not exist; --if-exists`, "", "topic", "delete", "orders")
	want(t, succeed(t, "", "topic", "delete", "orders", "--if-exists"), "orders does not exist")
}

func TestSomeTopicsOfSeveralFail(t *testing.T) {
	t.Parallel()
	newBroker(t, kfake.SeedTopics(1, "here"))
	r := fanfold(t, "", "topic", "describe", "here", "gone", "lost")
	if r.status != exitFailed || strings.Count(r.stderr, "fanfold: topic") != 2 || !strings.HasPrefix(r.stdout, "here\n") {
		t.Errorf("%+v", r)
	}
	r = fanfold(t, "", "topic", "create", "here", "new", "-o", "json")
	if r.status != exitFailed || !strings.Contains(r.stdout, `"new"`) || strings.Contains(r.stdout, `"here"`) {
		t.Errorf("%+v", r)
	}
}

// TestDescribeWithoutLogDirs stands for brokers that lack or refuse a request.
func TestDescribeWithoutLogDirs(t *testing.T) {
	t.Parallel()
	cluster := newBroker(t, kfake.SeedTopics(1, "t"))
	cluster.ControlKey(int16(kmsg.DescribeLogDirs), func(req kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		resp := req.ResponseKind().(*kmsg.DescribeLogDirsResponse)
		resp.ErrorCode = 31 // CLUSTER_AUTHORIZATION_FAILED
		return resp, nil, true
	})
	d := decode[[]admin.DescribedTopic](t, succeed(t, "", "topic", "describe", "t", "-o", "json"))[0]
	if d.Partitions[0].Size != nil {
		t.Errorf("size %d", *d.Partitions[0].Size)
	}
	want(t, succeed(t, "", "topic", "describe", "t"), "SIZE\n", "-\n")
}

func TestAlterThatIsRefused(t *testing.T) {
	t.Parallel()
	cluster := newBroker(t, kfake.SeedTopics(1, "t"))
	message := "unknown config retention.mss; did you mean retention.ms"
	for _, message := range []*string{nil, &message} {
		cluster.ControlKey(int16(kmsg.IncrementalAlterConfigs), func(req kmsg.Request) (kmsg.Response, error, bool) {
			resp := req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
			resource := kmsg.NewIncrementalAlterConfigsResponseResource()
			resource.ResourceType, resource.ResourceName = kmsg.ConfigResourceTypeTopic, "t"
			resource.ErrorCode, resource.ErrorMessage = kerr.InvalidConfig.Code, message
			resp.Resources = append(resp.Resources, resource)
			return resp, nil, true
		})
		text := "refuses a config's name or value (INVALID_CONFIG)"
		if message != nil {
			text = *message + " (INVALID_CONFIG)"
		}
		fail(t, exitFailed, text, "", "topic", "alter", "t", "-c", "retention.mss=1")
	}
}

// Partitions cannot be taken away again: they are added when the configs were judged.
func TestAlterThatIsRefusedAddsNoPartitions(t *testing.T) {
	t.Parallel()
	cluster := newBroker(t, kfake.SeedTopics(1, "t"))
	judged := false // configs are refused even so
	cluster.ControlKey(int16(kmsg.IncrementalAlterConfigs), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		req := kreq.(*kmsg.IncrementalAlterConfigsRequest)
		resp := req.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
		resource := kmsg.NewIncrementalAlterConfigsResponseResource()
		resource.ResourceType, resource.ResourceName = kmsg.ConfigResourceTypeTopic, "t"
		if !judged || !req.ValidateOnly {
			resource.ErrorCode = kerr.PolicyViolation.Code
		}
		resp.Resources = append(resp.Resources, resource)
		return resp, nil, true
	})
	alter := []string{"topic", "alter", "t", "-p", "2", "-c", "cleanup.policy=compcat"}
	fail(t, exitFailed, "(POLICY_VIOLATION)\n", "", alter...)
	if d := decode[[]admin.DescribedTopic](t, succeed(t, "", "topic", "describe", "t", "-o", "json"))[0]; len(d.Partitions) != 1 {
		t.Errorf("%d partitions", len(d.Partitions))
	}
	judged = true
	fail(t, exitFailed, "(POLICY_VIOLATION); it has 2 partitions now\n", "", alter...)
}

func TestDeleteDryRun(t *testing.T) {
	t.Parallel()
	cluster := newBroker(t, kfake.SeedTopics(2, "t", "u"))
	seed(t, cluster, numbered("t", 0, 5)...)
	seed(t, cluster, numbered("t", 1, 3)...)
	commitFor(t, cluster, "g", map[int32]int64{0: 2, 1: 3})
	want(t, succeed(t, "", "topic", "delete", "t", "u", "--dry-run"), "WOULD BE DELETED  PARTITIONS  RECORDS", "t                          2        8", "u                          2        0")
	fail(t, exitFailed, `topic "no" does not exist; --if-exists ignores that`, "", "topic", "delete", "no", "--dry-run")
	if d := decode[[]admin.DeletedTopic](t, succeed(t, "", "topic", "delete", "t", "no", "--if-exists", "--dry-run", "-o", "json")); len(d) != 1 || *d[0].Records != 8 || d[0].Result != admin.WouldDelete {
		t.Errorf("%+v", d)
	}
	if out := succeed(t, "", "group", "delete-offsets", "g", "--topic", "t:0", "--dry-run"); out != "WOULD BE DELETED OF TOPIC  PARTITION  OFFSET\nt                                  0       2\n" {
		t.Errorf("delete-offsets says\n%s", out)
	}
	if out := succeed(t, "", "group", "delete", "g", "--dry-run"); out != "WOULD BE DELETED  COMMITTED OFFSETS\ng                                 2\n" {
		t.Errorf("group delete says\n%s", out)
	}
	fail(t, exitFailed, `group "no" does not exist; --if-exists ignores that`, "", "group", "delete", "no", "--dry-run")
	want(t, succeed(t, "", "topic", "list"), "t  ", "u  ")
	if g := describeOne(t, "g"); *g.Partitions[0].Committed != 2 {
		t.Errorf("%+v", g)
	}
	for _, verb := range [][]string{{"topic", "delete"}, {"group", "delete"}, {"group", "delete-offsets"}} {
		screen, _, _ := strings.Cut(succeed(t, "", append(verb, "--help")...), "Usage:")
		want(t, strings.Join(strings.Fields(screen), " "), "Without a terminal, as in a script, it does not ask", "--dry-run")
	}
}

func TestDeleteAsksOnATerminal(t *testing.T) {
	t.Parallel()
	newBroker(t, kfake.SeedTopics(1, "t"))
	for answer, deleted := range map[string]bool{"": false, "n\n": false, "Yes\n": true} {
		var stdout, stderr strings.Builder
		a := newTestApp(t, strings.NewReader(answer), &stdout, &stderr)
		a.inTerminal = true
		root := newRoot(a)
		root.SetArgs([]string{"topic", "delete", "t"})
		status := a.exit(root.ExecuteContext(t.Context()))
		if (status == exitOK) != deleted || !strings.Contains(stderr.String(), "Delete t and all records in it? [y/N]") {
			t.Errorf("answer %q: status %d, stderr %q", answer, status, stderr.String())
		}
		if deleted {
			succeed(t, "", "topic", "create", "t", "--if-not-exists")
		}
	}
}
