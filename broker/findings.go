package broker

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/formats/findingwire"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Findings is nil for another program's Node. Clients then treat the broker like one of an older release.
func (n *servedNode) Findings() *finding.Registry {
	if own, ok := n.Core.(interface{ Findings() *finding.Registry }); ok {
		return own.Findings()
	}
	return nil
}

// addFindingSources registers the services that the server owns.
func (s *Server) addFindingSources() {
	registry := s.node.Findings()
	if registry == nil {
		return
	}
	registry.Add(finding.Source{Name: finding.Mirror, Shared: true, Check: s.onController(s.mirrorFindings)})
	registry.Add(finding.Source{Name: finding.Backup, Shared: true, Check: s.onController(s.cuts.Findings)})
	registry.Add(finding.Source{Name: finding.Schedule, Shared: true, Check: s.queues.Schedules.Findings})
	registry.Add(finding.Source{Name: finding.DeadLetters, Shared: true, Check: s.queues.Hub.Findings})
	registry.Add(finding.Source{Name: finding.DeadJobs, Shared: true, Check: s.queues.Hub.DeadJobFindings})
	registry.Add(finding.Source{Name: finding.Failing, Shared: true, Check: s.queues.Adviser.FailingFindings})
	registry.Add(finding.Source{Name: finding.Stall, Shared: true, Check: s.queues.Adviser.Findings})
	registry.Add(finding.Source{Name: finding.Stuck, Shared: true, Check: s.queues.Adviser.StuckFindings})
	registry.Add(finding.Source{Name: finding.Consumers, Shared: true, Check: s.queues.Adviser.ConsumerFindings})
	for _, l := range s.listenerRules {
		if l.certificates != nil {
			registry.Extend(l.certificates.FindingSource(l.Name))
		}
	}
}

// onController restricts a check to the metadata's leader. It is for checks of the metadata, which every node has.
func (s *Server) onController(check func() []finding.Finding) func() []finding.Finding {
	return func() []finding.Finding {
		if s.node.Controller() != s.node.NodeID() {
			return nil
		}
		return check()
	}
}

func (s *Server) mirrorFindings() (found []finding.Finding) {
	now := s.host.Now().UnixMilli()
	for key, d := range s.node.Image().Definitions(mirrorwire.StatePrefix) {
		if state, err := mirrorwire.ParseState(d.Value); err == nil {
			found = append(found, state.Findings(strings.TrimPrefix(key, mirrorwire.StatePrefix), now)...)
		}
	}
	return found
}

// addFindings adds this node's findings to a response. It applies the ACLs before the limit, so that
// findings of other users cannot displace the caller's.
func (c *conn) addFindings(resp *kmsg.DescribeClusterResponse) {
	registry := c.srv.node.Findings()
	if registry == nil {
		return
	}
	may := c.access()
	visible := may.visibleFindings(registry.Check())
	findingwire.Set(&resp.UnknownTags, finding.Limit(visible, c.srv.node.NodeID()))
}

// visibleFindings returns the findings that the client may see. A client that may describe the cluster also
// learns how many are hidden, so that it does not take the list for complete.
func (a *access) visibleFindings(all []finding.Finding) (visible []finding.Finding) {
	// The errors of disks may name any topic, but this permission lists all topics anyway, as in DescribeLogDirs.
	seesNodes := a.mayCluster(acl.Describe)
	for _, f := range all {
		switch {
		case f.Topic == "" && !seesNodes,
			f.Topic != "" && !a.may(acl.Describe, acl.Topic, f.Topic),
			f.Group != "" && !a.may(acl.Describe, acl.Group, f.Group):
			continue
		case f.Redacted != "" && !a.may(acl.DescribeConfigs, acl.Group, f.Group):
			f.What = f.Redacted
		}
		visible = append(visible, f)
	}
	if hidden := len(all) - len(visible); hidden > 0 && seesNodes {
		visible = append(visible, finding.Finding{
			Severity: finding.Note, Source: finding.Cluster, Node: new(a.srv.node.NodeID()),
			What: "ACLs hide " + units.Plural(int64(hidden), "finding") + " from you",
			Fix:  "ask for permission to describe all topics and groups",
		})
	}
	return visible
}
