package demotion

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/finding"
)

const (
	// Level is the feature level from which nodes can be demoted.
	Level = 16
	// Setting is the broker config with which an operator demotes a node.
	Setting = "node.demoted"
	// Prefix begins the key of an automatic demotion. The node's id follows.
	Prefix = "cluster/demoted/"
)

// Cause says why a node is demoted. The values are stored.
type Cause string

// The causes.
const (
	ByOperator    Cause = "operator"
	SlowDisk      Cause = "slow_disk"
	SlowProcess   Cause = "slow_process"
	SlowResponses Cause = "slow_responses"
	SlowLink      Cause = "slow_link"
	Unstable      Cause = "unstable"
)

// Demotion is the reason for which a node leads nothing. The zero value means that it is not demoted.
type Demotion struct {
	Cause Cause `json:"cause"`
	// For a slow node, Millis is what was measured when it was demoted, and OthersMillis the same for the other nodes.
	Millis       int64 `json:"ms,omitempty"`
	OthersMillis int64 `json:"others_ms,omitempty"`
}

// IsAutomatic reports whether the cluster has demoted the node by itself.
func (d Demotion) IsAutomatic() bool { return d.Cause != "" && d.Cause != ByOperator }

func keyOf(node int32) string { return Prefix + strconv.Itoa(int(node)) }

// Of returns a node's demotion. That of the operator hides an automatic one.
func Of(image *cluster.Image, node int32) Demotion {
	if strings.EqualFold(strings.TrimSpace(image.BrokerConfig(node, nil).Dynamic[Setting]), "true") {
		return Demotion{Cause: ByOperator}
	}
	stored, _ := image.Definition(keyOf(node))
	return Parse(stored.Value)
}

// Encode returns the demotion as JSON.
func (d Demotion) Encode() string {
	value, _ := json.Marshal(d) // it has only a string and numbers
	return string(value)
}

// Parse reads what Encode has written. Any other text is no demotion.
func Parse(text string) (d Demotion) {
	if text == "" || json.Unmarshal([]byte(text), &d) != nil {
		return Demotion{}
	}
	return d
}

// Change returns the change of definitions that stores an automatic demotion, or removes it if d is zero. The definition
// ends with the node's process, so a removed node and a restored cluster have none.
func Change(node *cluster.Node, d Demotion) cluster.DefinitionChange {
	if d.Cause == "" {
		return cluster.DefinitionChange{Key: keyOf(node.ID), Remove: true}
	}
	return cluster.DefinitionChange{Key: keyOf(node.ID), Value: d.Encode(), Owners: []cluster.Owner{cluster.RunOwner(node)}}
}

// Finding describes the demotion of a node for its operator.
func (d Demotion) Finding(node int32) finding.Finding {
	const demoted = "it is demoted and leads only what no other node can, because "
	f := finding.Finding{Severity: finding.Problem, Source: finding.Demotion}
	switch what, fix := d.slowness(); {
	case what != "":
		f.What = demoted + what
		f.Fix = fix + "; it gets its leaderships back by itself"
	case d.Cause == ByOperator:
		f.Severity = finding.Note
		f.What = demoted + "an operator has set " + Setting
		f.Fix = fmt.Sprintf("to undo that: fanfold cluster demote %d --undo", node)
	default:
		f.Severity = finding.Warning
		f.What = demoted + "it has repeatedly been unreachable or slow"
		f.Fix = "look for the cause in its log and its network; it gets its leaderships back after at most ten stable minutes"
	}
	return f
}

// UndemotedFinding describes a node that is slow for d's cause, but still leads.
func (d Demotion) UndemotedFinding(node int32) finding.Finding {
	what, fix := d.slowness()
	return finding.Finding{
		Severity: finding.Problem, Source: finding.Demotion, What: "it still leads partitions, although " + what,
		Fix: fmt.Sprintf("%s; the cluster demotes only a minority of its nodes, so undo another demotion or run: fanfold cluster demote %d", fix, node),
	}
}

// slowness returns what was measured and what to check, or nothing if the cause is not a slowness.
func (d Demotion) slowness() (what, fix string) {
	own := time.Duration(d.Millis) * time.Millisecond
	others := time.Duration(max(d.OthersMillis, 1)) * time.Millisecond
	switch d.Cause {
	case SlowDisk:
		return fmt.Sprintf("its disk is slow: a sync took %v, against %v on the other nodes", own, others),
			"check its disk, and what else uses it"
	case SlowProcess:
		return fmt.Sprintf("its process stalls: it woke up %v late, against %v on the other nodes", own, others),
			"check its CPU limit, its memory and what else runs on its machine"
	case SlowResponses:
		return fmt.Sprintf("it responds slowly: a round trip took %v, against %v between the other nodes", own, others),
			"check its network link"
	case SlowLink:
		return fmt.Sprintf("its network is slow: 1 MiB took at least %v, against %v between the other nodes", own, others),
			"check its network link, and what else uses it"
	}
	return "", ""
}
