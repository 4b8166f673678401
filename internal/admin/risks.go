package admin

import (
	"fmt"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/risk"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Risk is something that works now, and that the loss of one node or one rack would stop. A risk that a
// service reports has the name of its source as Kind, and the affected node in Nodes.
type Risk struct {
	Kind risk.Kind `json:"kind"`
	Finding
	Nodes      []int32  `json:"nodes"` // the loss of any one of them is enough
	Racks      []string `json:"racks"` // the same for racks
	Metadata   bool     `json:"metadata"`
	Topics     []string `json:"topics"`
	Partitions int      `json:"partitions"`
}

const protectCommand = "fanfold cluster protect"

// risksOf returns the risks of a cluster, with their remedies.
func risksOf(c *risk.Cluster) []Risk {
	list := []Risk{}
	for _, found := range votersApart(c) {
		r := Risk{Kind: found.Kind, Nodes: listOf(found.Nodes), Racks: append([]string{}, found.Racks...), Topics: []string{}}
		for _, g := range found.Groups {
			if g.IsMetadata() {
				r.Metadata = true
				continue
			}
			r.Partitions++
			r.Topics = append(r.Topics, g.Topic)
		}
		r.Topics = slices.Compact(r.Topics)
		r.explain(c, found)
		list = append(list, r)
	}
	return list
}

// votersApart returns the risks of a cluster whose first group is the metadata. Those of the metadata are
// listed apart, unless the same sentence and the same remedy hold for partitions.
func votersApart(c *risk.Cluster) []risk.Risk {
	if len(c.Groups) == 0 || !c.Groups[0].IsMetadata() || len(c.Nodes) < risk.Copies {
		return c.Risks()
	}
	partitions := *c
	partitions.Groups = c.Groups[1:]
	risks := partitions.Risks()
	var apart []risk.Risk
	for _, m := range (&risk.Cluster{Nodes: c.Nodes, Groups: c.Groups[:1]}).Risks() {
		same := slices.IndexFunc(risks, func(r risk.Risk) bool {
			return r.Kind == m.Kind && r.Effect == m.Effect && slices.Equal(r.Nodes, m.Nodes) && slices.Equal(r.Racks, m.Racks)
		})
		if same < 0 || isPlacement(m.Kind) {
			apart = append(apart, m)
		} else {
			risks[same].Groups = append(m.Groups, risks[same].Groups...)
		}
	}
	return append(apart, risks...)
}

// isPlacement reports whether other replicas, on the nodes that there are, would mend a risk.
func isPlacement(kind risk.Kind) bool { return kind == risk.FewReplicas || kind == risk.OneRack }

// explain says what the risk is, and what to do about it.
func (r *Risk) explain(c *risk.Cluster, found risk.Risk) {
	var cause string
	effect := risk.Offline
	switch r.Kind {
	case risk.FewNodes:
		cause = "the cluster has fewer than three nodes"
		r.Fix = "run three nodes, and then: " + protectCommand
	case risk.MissingRack:
		var ids []int32
		for _, n := range c.Nodes {
			if n.Rack == "" {
				ids = append(ids, n.ID)
			}
		}
		r.What = AreNodes(ids) + " without a rack, unlike the other nodes, so the effect of losing a rack is unknown"
		r.Fix = "start every node with --rack, or none"
		return
	case risk.FewReplicas:
		cause = "fewer than three replicas"
		r.Fix = "give them three replicas: " + protectCommand
	case risk.FewRacks:
		cause = "the nodes are in fewer than three racks"
		r.Fix = "add nodes until there are three racks, and then: " + protectCommand
	case risk.OneRack:
		cause = "too many replicas in one rack"
		r.Fix = "spread them over the racks: " + protectCommand
		if at := slices.IndexFunc(found.Groups, func(g *risk.Group) bool { return len(g.Voters) > risk.Copies }); at >= 0 {
			r.Fix += "; if the other racks have too few nodes for that, add some, or keep three replicas: fanfold cluster reassign " + found.Groups[at].Topic + " --replicas 3"
		}
	case risk.MinInSync:
		effect = risk.Refuses
		cause = minInSyncConfig + " is too high"
		r.Fix = fmt.Sprintf("lower it for the cluster: fanfold config alter -c %s=2; or for each topic that sets it: fanfold topic alter %s -c %[1]s=2", minInSyncConfig, r.Topics[0])
	case risk.Moving:
		effect = found.Effect
		cause = "replicas are being moved"
		r.Fix = "wait until the moves have finished: fanfold cluster reassign --watch"
	case risk.Degraded:
		effect = found.Effect
		cause = "other replicas are not ready"
		r.Fix = "stop no other node until the problems are solved"
	case risk.Relay:
		r.What = "a broken link: without " + r.failure() + ", its two nodes may not reach each other"
		r.Fix = "repair the network between the nodes"
		return
	}
	if r.Metadata && isPlacement(r.Kind) {
		cause = strings.Replace(cause, "replicas", "voters", 1)
		r.Fix = "metadata voters are reassigned automatically, so start the nodes that are down"
	}
	r.What = fmt.Sprintf("%s: without %s, %s", cause, r.failure(), r.harm(effect))
}

// failure returns a text such as "node 1 or 2" or "rack a". A rack is left out if the loss of
// any node of the list is enough, because that says more.
func (r *Risk) failure() string {
	if len(r.Nodes) > 0 {
		return "node " + alternatives(strings.Split(JoinIDs(r.Nodes), ","))
	}
	return "rack " + alternatives(r.Racks)
}

// alternatives returns a text such as "a, b or c".
func alternatives(names []string) string {
	last := len(names) - 1
	if last < 1 {
		return strings.Join(names, "")
	}
	return strings.Join(names[:last], ", ") + " or " + names[last]
}

func (r *Risk) harm(effect risk.Effect) string {
	var things []string
	if r.Metadata {
		things = append(things, "the metadata")
	}
	if r.Partitions > 0 {
		things = append(things, "partitions of "+nameTopics(r.Topics))
	}
	verb := "would be offline"
	switch effect {
	case risk.Refuses:
		verb = "would refuse writes with acks=all"
	case risk.Pauses:
		verb = "would wait for a replica to catch up"
	}
	return strings.Join(things, " and ") + " " + verb
}

// nameTopics lists topics. A long list is cut off.
func nameTopics(topics []string) string {
	text := strings.Join(topics[:min(len(topics), shownPartitions)], ", ")
	if more := len(topics) - shownPartitions; more > 0 {
		text += " and " + units.Plural(int64(more), "more topic")
	}
	return text
}

// partitionsOf returns the partitions among groups, in the form that namePartitions takes.
func partitionsOf(groups []*risk.Group) (list []UnhealthyPartition) {
	for _, g := range groups {
		if !g.IsMetadata() {
			list = append(list, UnhealthyPartition{Topic: g.Topic, Partition: g.Partition})
		}
	}
	return list
}
