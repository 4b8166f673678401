// Package finding is the one list of what is wrong in a cluster.
//
// Each service adds a [Source] to its node's [Registry]. The node's metrics count the findings. The status,
// can-stop and the console ask every node for its list, and [Merge] the lists. So a new source appears in all of
// them without further code.
//
// A Registry runs at most one goroutine per source, and only after a call of [Registry.Check].
package finding

import (
	"cmp"
	"fmt"
	"slices"
)

// Severity decides which checks a finding fails. The names appear in JSON and in metrics.
type Severity string

const (
	// Problem means that a node is unhealthy. It fails `cluster status`, and can-stop does not rely on the node's replicas.
	Problem Severity = "problem"
	// Warning means that some work is failing although the nodes are healthy. It fails no check, because
	// scripts wait for the status during rolling restarts.
	Warning Severity = "warning"
	// Risk means that everything works, but may not survive another failure. It fails only `cluster status --strict`.
	Risk Severity = "risk"
	// Note is information, and fails no check.
	Note Severity = "note"
)

// Severities lists all severities, the most urgent first.
var Severities = []Severity{Problem, Warning, Risk, Note}

// The names of sources. They appear in JSON and in metrics.
const (
	Cluster     = "cluster"  // what the client concludes from the responses of all nodes
	Service     = "service"  // whether a node is in service
	Demotion    = "demotion" // whether a node may lead
	Metadata    = "metadata"
	Disk        = "disk"
	Clock       = "clock"
	Certificate = "certificate"
	Tiered      = "tiered_storage"
	Mirror      = "mirror"
	Backup      = "backup"
	Push        = "push"
	Schedule    = "schedule"
	SNS         = "sns"
	DeadLetters = "dead_letters"
	Stall       = "stall"
	Stuck       = "stuck"
	Failing     = "failing"
	DeadJobs    = "dead_jobs"
	Consumers   = "consumers" // what the scaling advice says about the members of a group, or the workers of a queue
)

// Finding is something that an operator should know, with its remedy.
type Finding struct {
	Severity Severity `json:"severity"`
	// Source and Node are set by the Registry. Node is nil unless the finding is about one node.
	Source string `json:"source"`
	Node   *int32 `json:"node,omitempty"`
	// Topic and Group identify the subject, if there is one. Only callers who may describe both see the finding.
	Topic string `json:"topic,omitempty"`
	Group string `json:"group,omitempty"`
	// Name identifies a subject of which a topic can have several, such as a schedule.
	Name string `json:"name,omitempty"`

	// What describes the finding. It leaves out the node, which readers put in front: "its disk is 97% full".
	What string `json:"what"`
	Fix  string `json:"fix,omitempty"`
	// Redacted, if set, replaces What for callers who may not describe the queue's settings.
	Redacted string `json:"-"`
}

// ImpairsReplicas reports whether the cluster should not rely on the replicas of the finding's node. A failing object
// store does not affect them. It also shows only on the nodes that lead a tiered partition, so it would block the
// rolling restart that brings in the right key.
func (f Finding) ImpairsReplicas() bool { return f.Severity == Problem && f.Source != Tiered }

// BySeverity orders findings from the most to the least urgent.
func BySeverity(x, y Finding) int {
	return cmp.Compare(slices.Index(Severities, x.Severity), slices.Index(Severities, y.Severity))
}

// MaxPerSource is how many findings of one source and severity a node returns.
const MaxPerSource = 20

// Limit replaces the findings beyond MaxPerSource with one that counts them. node is the node that reports them.
func Limit(list []Finding, node int32) []Finding {
	type class struct {
		source   string
		severity Severity
	}
	total := map[class]int{}
	for _, f := range list {
		total[class{f.Source, f.Severity}]++
	}
	var kept []Finding
	seen := map[class]int{}
	for _, f := range list {
		c := class{f.Source, f.Severity}
		seen[c]++
		if seen[c] <= MaxPerSource {
			kept = append(kept, f)
		} else if seen[c] == total[c] {
			what := fmt.Sprintf("only %d of its %d %s findings are listed", MaxPerSource, total[c], f.Source)
			kept = append(kept, Finding{Severity: f.Severity, Source: f.Source, Node: &node, What: what})
		}
	}
	return kept
}

// Merge joins the lists of several nodes. While work moves between two nodes, both may report it, in slightly
// different words. So only the first list that mentions a subject is used for that subject.
func Merge(lists [][]Finding) (merged []Finding) {
	type subject struct{ source, topic, group, name string }
	reporter := map[subject]int{}
	for i, list := range lists {
		for _, f := range list {
			if f.Node == nil {
				s := subject{f.Source, f.Topic, f.Group, f.Name}
				if first, seen := reporter[s]; seen && first != i {
					continue
				}
				reporter[s] = i
			}
			merged = append(merged, f)
		}
	}
	return merged
}
