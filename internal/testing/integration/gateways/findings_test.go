//go:build ci || processes

package gateways_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/wait"
)

func TestOverviewShowsOnlyPermittedFindings(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	site.Node.Findings().Add(finding.Source{Name: "fan", Check: func() []finding.Finding {
		return []finding.Finding{{Severity: finding.Risk, What: "its fan is loud", Fix: "please oil it"}}
	}})
	site.Node.Findings().Add(finding.Source{Name: finding.Push, Shared: true, Check: func() []finding.Finding {
		return []finding.Finding{{Severity: finding.Warning, Topic: "wages", Group: "bank", What: "the wages wait for hooks.example", Redacted: "the wages wait"}}
	}})
	site.Node.Findings().Add(finding.Source{Name: finding.Mirror, Shared: true, Check: func() []finding.Finding {
		return slices.Repeat([]finding.Finding{{Severity: finding.Warning, What: "these must not push out the other lines"}}, 10)
	}})
	const path = "/overview/health"
	site.user("operator", "describe cluster").get(path).want(200, "its fan is loud", "oil it", "ACLs hide 1 finding", "!wages")
	site.user("topic-only", "describe topic wages").get(path).want(200, "Nothing is stuck", "!wages")
	site.user("group-only", "describe group bank").get(path).want(200, "Nothing is stuck", "!wages")
	reader := site.user("reader", "describe topic wages", "describe group bank")
	reader.get(path).want(200, "wages wait", "!hooks.example", "!is loud", "!Nothing is stuck")
	site.allow("reader", "describe-configs group bank")
	reader.get(path).want(200, "hooks.example")
}

func TestUnavailableEndpointIsAFinding(t *testing.T) {
	withPush(t, 3, "", func(r *pushRig) {
		findings := func() (found []finding.Finding) {
			for id := range r.Nodes {
				found = append(found, r.Node(id+1).Local().Findings().Check()...)
			}
			return found
		}
		r.publish(numbers(5)...)
		r.Pass(10 * time.Second)
		found := findings()
		if len(found) != 1 || found[0].Severity != finding.Warning || found[0].Group != "jobs" {
			r.T.Fatalf("found %+v", found)
		}
		if f := found[0]; !strings.Contains(f.What, "unavailable") || strings.Contains(f.What, "hidden") || f.Redacted != `queue "jobs" cannot push its jobs` {
			r.T.Errorf("found %+v", f)
		}
		r.serve(accept)
		r.drain(0)
		if found := findings(); len(found) > 0 {
			r.T.Errorf("after the outage: %+v", found)
		}
	})
}

func TestFailingSubscriptionIsAFinding(t *testing.T) {
	c := startSNS(t)
	topic := c.topic("")
	h := c.hook(topic, raw)
	h.confirm("SubscriptionConfirmation")
	for _, status := range []int{404, 200} {
		c.call("Publish", topic, "Message=hello")
		h.next(status)
		for end := time.Now().Add(30 * time.Second); ; wait.For(t.Context(), 10*time.Millisecond) {
			found := c.node.findings.Check()
			if slices.ContainsFunc(found, func(f finding.Finding) bool { return strings.Contains(f.What, strings.TrimPrefix(topic, "TopicArn=")) }) == (status != 200) {
				break
			}
			if time.Now().After(end) {
				t.Fatalf("after status %d the findings are %+v", status, found)
			}
		}
	}
}
