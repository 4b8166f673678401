package catalog

import (
	"strings"
	"testing"

	"github.com/fanfold/fanfold/cluster"
)

func TestTopicsOfNames(t *testing.T) {
	for name, want := range map[Name]string{
		{"", "emails"}:             "emails",
		{"/", "big_jobs.fifo"}:     "big_jobs.fifo",
		{"/", "celery@host"}:       "v.--.celery--40host",
		{"prod", "email-jobs"}:     "v.prod--.email-jobs",
		{"prod-", "a_b"}:           "v.prod---.a--5Fb",
		{"", "__consumer_offsets"}: "v.--.--5F--5Fconsumer--5Foffsets",
		{"", "v.prod--.jobs"}:      "v.--.v.prod---2D.jobs",
	} {
		if got := name.Queue(); got.Topic != want || got.Group != want {
			t.Errorf("%q has the queue %q; want %q", name, got, want)
		}
	}
	long := Name{"", strings.Repeat("x", 255)}
	if n, ok := nameOf(long.Queue().Topic, Name{"", "other"}.Escaped()); ok {
		t.Errorf("a config that somebody has changed gives the name %q", n)
	}
}

// Each name comes back from its topic, so no two have the same one.
func FuzzNames(f *testing.F) {
	for _, name := range []string{"", ".", "a--20", "a---", "-\x00", "a--_b", "größe", strings.Repeat("é", 127), strings.Repeat("x", 246)} {
		f.Add("", name, "prod")
		f.Add(name, name, name+"-")
	}
	f.Fuzz(func(t *testing.T, virtualHost, name, otherHost string) {
		n := Name{unlessDefault(virtualHost), name}
		spec, kept := n.Queue(), n.Escaped()
		if err := cluster.ValidateTopicName("dlq." + spec.Topic); err != nil {
			t.Fatalf("%q: %v", n, err)
		}
		if back, ok := nameOf(spec.Topic, kept); !ok || back != n {
			t.Fatalf("%q has the topic %q, which gives %q, %v", n, spec.Topic, back, ok)
		}
		if unlessDefault(otherHost) != n.VirtualHost && strings.HasPrefix(spec.Topic, TopicPrefix(otherHost)) {
			t.Fatalf("an ACL for the virtual host %q would cover %q", otherHost, n)
		}
	})
}
