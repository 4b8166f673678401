//go:build ci

package client_test

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

func TestPublishJobsReportsDuplicates(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("hooks", setting.DedupWindow+"=300000")
	b.MakeQueue("plain")
	c := b.Client()
	first, err := c.PublishJob(t.Context(), client.Message{Topic: "hooks", ID: "a"})
	must(t, err)
	got := c.PublishJobs(t.Context(),
		client.Message{Topic: "hooks", ID: "a"},
		client.Message{Topic: "hooks", Headers: []client.Header{{Key: queuewire.HeaderID, Value: []byte("a")}}},
		client.Message{ID: "a"},
		client.Message{Topic: "hooks", ID: "b"},
		client.Message{Topic: "hooks"},
		client.Message{Topic: "plain", ID: "a"},
		client.Message{Topic: "plain", ID: "a"},
	)
	takeRefs(t, got)
	if duplicate := (client.Published{Name: first, Duplicate: true}); got[0] != duplicate || got[1] != duplicate {
		t.Errorf("the duplicates of %s are reported as %+v", first, got[:2])
	}
	if got[2].Err == nil || got[2].Name != "" {
		t.Errorf("a message without a topic is reported as %+v", got[2])
	}
	for _, p := range got[3:] {
		if p.Name == "" || p.Name == first || p != (client.Published{Name: p.Name}) {
			t.Errorf("a new job is reported as %+v", p)
		}
	}
	if again, err := c.PublishJob(t.Context(), client.Message{Topic: "hooks", ID: "a"}); again != first || err != nil {
		t.Errorf("PublishJob returns %q, %v for a duplicate of %s", again, err, first)
	}
}

func TestDuplicatesAreUnknownAtKafka(t *testing.T) {
	t.Parallel()
	kafka, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "q"))
	must(t, err)
	defer kafka.Close()
	c, log := loggingClient(t, kafka.ListenAddrs())
	got := c.PublishJobs(t.Context(), client.Message{Topic: "q", ID: "a"}, client.Message{Topic: "q"})
	must(t, c.Close())
	takeRefs(t, got)
	if want := []client.Published{{Name: "q:0:0", DuplicateUnknown: true}, {Name: "q:0:1"}}; !slices.Equal(got, want) || log.count("level") != 0 {
		t.Errorf("the results are %+v, want %+v; the log is: %s", got, want, &log.text)
	}
}

func TestPositionsWithoutRecordsAreUnknown(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	c := b.Client()
	must(t, c.CreateQueue(t.Context(), "hooks", client.QueueOptions{Partitions: 1, DedupWindow: time.Minute}))
	must(t, c.Publish(t.Context(), client.Message{Topic: "hooks", ID: "a"}))
	raw, err := kgo.NewClient(kgo.SeedBrokers(b.Addr()))
	must(t, err)
	defer raw.Close()
	var finder queuewire.DuplicateFinder
	firsts, err := finder.Firsts(t.Context(), raw, "hooks", []queuewire.RecordPosition{
		{Offset: 1}, {Offset: 99}, {Offset: -1}, {Partition: -1}, {Partition: 1}, {Offset: 0},
	})
	must(t, err)
	if !slices.Equal(firsts[:5], make([]*queuewire.RecordPosition, 5)) || firsts[5] == nil || firsts[5].Offset != 0 {
		t.Errorf("the firsts are %v, want only the last to be known", firsts)
	}
}

func TestGuideAcceptsAWebhookOnce(t *testing.T) {
	t.Parallel()
	b := fanfoldtest.Start(t)
	b.MakeQueue("webhooks", setting.DedupWindow+"=300000")
	must(t, acceptWebhook(t.Context(), b.Client(), "evt_17", []byte("paid")))
	if again := b.Client().PublishJobs(t.Context(), client.Message{Topic: "webhooks", ID: "evt_17"})[0]; !again.Duplicate {
		t.Errorf("the second webhook is reported as %+v", again)
	}
}

// takeRefs checks and clears the refs, whose ends depend on the time.
func takeRefs(t *testing.T, all []client.Published) {
	t.Helper()
	for i, p := range all {
		if name, token := queuewire.CutIdentity(p.Ref); name != p.Name || token == "" && p.Err == nil {
			t.Errorf("job %q has the ref %q", p.Name, p.Ref)
		}
		all[i].Ref = ""
	}
}
