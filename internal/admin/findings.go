package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/demotion"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/formats/findingwire"
	"github.com/fanfold/fanfold/internal/risk"
)

// ListFindings returns the findings of the nodes' services that the user may see. Unlike CheckCluster, it needs
// no permission on the cluster.
func ListFindings(ctx context.Context, c *Client) ([]finding.Finding, error) {
	v, err := gatherNodes(ctx, c)
	if err != nil {
		return nil, err
	}
	v.gatherFindings(ctx, c)
	found := v.findings()
	for _, n := range v.nodes {
		if !n.Up {
			what := fmt.Sprintf("node %d is %s, so findings may be missing", n.ID, n.State())
			found = append(found, finding.Finding{Severity: finding.Problem, Source: finding.Cluster, Node: &n.ID, What: what})
		}
	}
	return found, nil
}

// gatherFindings asks each node for the findings of its services.
func (v *Cluster) gatherFindings(ctx context.Context, c *Client) {
	if !v.serves[kmsg.DescribeCluster.Int16()] {
		return
	}
	v.gatherOutages(ctx, c)
	v.eachOf(func(n *Node) bool { return n.Up && !n.silent }, func(n *Node) {
		req := kmsg.NewPtrDescribeClusterRequest()
		findingwire.Ask(&req.UnknownTags)
		resp, err := c.ask(ctx, n.ID, req)
		if err == nil {
			n.reported, n.reportsFindings, err = findingwire.Of(&resp.(*kmsg.DescribeClusterResponse).UnknownTags)
		}
		if n.Demoted != "" { // see Node.findings
			n.reported = slices.DeleteFunc(n.reported, func(f finding.Finding) bool { return f.Source == finding.Demotion })
		}
		if err != nil {
			n.Problem = cmp.Or(n.Problem, noAnswer(err))
		}
	})
}

// findings returns what the node has reported, and what this client has noticed about it.
func (n *Node) findings() []finding.Finding {
	var noticed []finding.Finding
	// The node's own finding about a failed disk has the cause, while DescribeLogDirs has only an error code.
	explained := n.diskFailed && n.reports(finding.Disk)
	explained = explained || n.Outage == finding.CertificateExpired // such a node closes every connection
	if n.Problem != "" && !explained {
		noticed = append(noticed, finding.Finding{Severity: finding.Problem, Source: finding.Cluster, What: n.Problem, Fix: "check that its process is running, and read its log"})
	}
	if n.Outage != "" && !n.reports(finding.Service) {
		noticed = append(noticed, finding.OfOutage(n.ID, n.Outage))
	}
	if n.Demoted != "" { // the node itself may not have heard of it, or may not respond
		noticed = append(noticed, n.demotion.Finding(n.ID))
	}
	if !n.reportsFindings {
		noticed = append(noticed, finding.OfDisk("its disk", count(n.Disk), count(n.Free), nil)...)
		noticed = append(noticed, n.Tiered.Findings()...)
	}
	for i := range noticed {
		noticed[i].Node = &n.ID
	}
	return append(noticed, n.reported...)
}

// reports tells whether the node has reported a problem from a source.
func (n *Node) reports(source string) bool {
	return slices.ContainsFunc(n.reported, func(f finding.Finding) bool { return f.Source == source && f.Severity == finding.Problem })
}

// health returns how far the cluster can rely on the node's replicas.
func (n *Node) health() risk.Health {
	switch {
	case n.Problem != "":
		return risk.Failed
	case n.slow, n.Demoted == demotion.Unstable, slices.ContainsFunc(n.findings(), finding.Finding.ImpairsReplicas):
		return risk.Impaired
	}
	return risk.Healthy
}

// findings merges the findings of all nodes. The texts of those about one node begin with that node.
func (v *Cluster) findings() []finding.Finding {
	var lists [][]finding.Finding
	for _, n := range v.nodes {
		list := n.findings()
		for i, f := range list {
			if f.Node != nil {
				list[i].What = fmt.Sprintf("node %d (%s): %s", n.ID, n.Address, f.What)
			}
		}
		lists = append(lists, list)
	}
	return finding.Merge(lists)
}

// noteOlderNodes keeps nodes that cannot report findings from passing for nodes that have none.
func (s *Status) noteOlderNodes(v *Cluster) {
	var older []int32
	for _, n := range v.nodes {
		if n.Up && n.Problem == "" && !n.reportsFindings {
			older = append(older, n.ID)
		}
	}
	if len(older) > 0 && v.tellsHidden {
		s.note("until the upgrade, use fanfold mirror status and fanfold queue list",
			"%s too old to report findings about mirrors, backups and queues", AreNodes(older))
	}
}

// summarize fills the fields that are views of s.Findings. placement has the risks that package risk has found.
func (s *Status) summarize(placement []Risk) {
	s.Risks = placement
	for _, f := range s.Findings {
		if f.Severity != finding.Risk {
			continue
		}
		r := Risk{Kind: risk.Kind(f.Source), Finding: Finding{What: f.What, Fix: f.Fix}, Nodes: []int32{}, Racks: []string{}, Topics: []string{}}
		if f.Node != nil {
			r.Nodes = append(r.Nodes, *f.Node)
		}
		s.Risks = append(s.Risks, r)
	}
	for _, r := range placement {
		s.add(finding.Risk, r.Fix, r.What)
	}
	slices.SortStableFunc(s.Findings, finding.BySeverity)
	s.Problems = s.With(finding.Problem)
	s.Notes = s.With(finding.Note)
	s.Well = len(s.Problems) == 0
	s.Safe = s.Well && len(s.Risks) == 0
}

// With returns the texts of the findings that have a severity. It is never nil.
func (s *Status) With(severity finding.Severity) []Finding {
	list := []Finding{}
	for _, f := range s.Findings {
		if f.Severity == severity {
			list = append(list, Finding{What: f.What, Fix: f.Fix})
		}
	}
	return list
}
