// Package featurelevel describes how far the upgrade of a cluster has come: its feature level, the levels that its
// nodes support, and whether an operator holds the level. Nodes use the description to decide when the level rises.
// They also send it to clients, as JSON in a tagged field of the DescribeCluster response.
package featurelevel

import (
	"encoding/json"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/version"
)

// Feature is the name under which an UpdateFeatures request finalizes an upgrade. ApiVersions does not list it,
// because Kafka's tools expect to know every listed feature.
const Feature = "fanfold.feature.level"

// ReleaseOf names the oldest release to which a cluster can go back while it is held at a level. That is not always
// the previous release, because a hold lasts through further upgrades.
func ReleaseOf(level uint16) string {
	switch level {
	case 12:
		return "Fanfold 0.5"
	case 13:
		return "Fanfold 0.6"
	case 14:
		return "Fanfold 0.7"
	case 15:
		return "Fanfold 0.8"
	}
	return "the release with that level" // the cluster is newer than this program
}

// standInPrefix begins the version in a registration that was made for a node that is gone. It is stored
// in the metadata, so it must not change.
const standInPrefix = "gone, was "

// StandIn returns the version under which other nodes register a node that is gone. The node's next own
// registration replaces it.
func StandIn(lastVersion string) string { return standInPrefix + lastVersion }

// IsStandIn reports whether a registered version is a result of StandIn.
func IsStandIn(registered string) bool { return strings.HasPrefix(registered, standInPrefix) }

// holdKey is the key of the definition that stores a hold. Its value is the level that is held, so the hold ends by
// itself when that level is left. Fanfold 0.5 stores and copies the definition, and otherwise ignores it.
const holdKey = "cluster/upgrade-hold"

// tagState is the tag of a State in a DescribeCluster response.
const tagState = 10040

// State is the feature level of a cluster at one point of its metadata log.
type State struct {
	// Index is that point. Of two states, the one with the higher index is newer.
	Index uint64 `json:"index"`
	Level uint16 `json:"level"`
	// Available is the highest level that all registered nodes support.
	Available uint16 `json:"available"`
	// Held means that only an operator can raise the level.
	Held  bool   `json:"held"`
	Nodes []Node `json:"nodes"`
}

// Node is what a node registered when it last started.
type Node struct {
	ID       int32  `json:"id"`
	Version  string `json:"version"`
	MaxLevel uint16 `json:"max_level"`
}

// Of returns the state of the cluster that the metadata describes.
func Of(image *cluster.Image) *State {
	s := &State{Index: image.Index(), Level: image.FeatureLevel(), Available: image.RaisableFeatureLevel(), Held: IsHeld(image)}
	for _, n := range image.Nodes() {
		s.Nodes = append(s.Nodes, Node{ID: n.ID, Version: n.Version, MaxLevel: n.MaxFeatureLevel})
	}
	return s
}

// BrokerVersion returns what this node reports to every client that has authenticated.
func BrokerVersion(image *cluster.Image) queuewire.BrokerVersion {
	return queuewire.BrokerVersion{Number: version.Number, FeatureLevel: image.FeatureLevel()}
}

// IsHeld reports whether the cluster's current level is held.
func IsHeld(image *cluster.Image) bool {
	hold, _ := image.Definition(holdKey)
	return hold.Value == strconv.Itoa(int(image.FeatureLevel()))
}

// Hold returns the change that holds a cluster at a level.
func Hold(level uint16) cluster.DefinitionChange {
	return cluster.DefinitionChange{Key: holdKey, Value: strconv.Itoa(int(level))}
}

// FinalizationPending reports whether all nodes are upgraded, and the level only waits for the operator.
// It is false in the middle of a further upgrade of a held cluster, although all nodes support a higher level then.
func (s *State) FinalizationPending() bool {
	return s.Held && s.Available > s.Level && s.Available == s.Highest()
}

// Highest returns the highest level that any node supports.
func (s *State) Highest() uint16 {
	highest := s.Level
	for _, n := range s.Nodes {
		highest = max(highest, n.MaxLevel)
	}
	return highest
}

// NodesBelow returns the nodes that do not support a level.
func (s *State) NodesBelow(level uint16) []int32 {
	var ids []int32
	for _, n := range s.Nodes {
		if n.MaxLevel < level {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// Gone returns the nodes that an operator has declared gone, and that are still registered.
func (s *State) Gone() []int32 {
	var ids []int32
	for _, n := range s.Nodes {
		if IsStandIn(n.Version) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// Set adds the state to a response.
func (s *State) Set(response *kmsg.Tags) {
	text, _ := json.Marshal(s) // this type cannot fail
	response.Set(tagState, text)
}

// StateOf returns the state that a response carries. It returns nil for Apache Kafka, for Fanfold 0.5, and for a
// caller without permission to describe the cluster.
func StateOf(response *kmsg.Tags) *State {
	var s *State
	if json.Unmarshal(queuewire.TagValue(response, tagState), &s) != nil {
		return nil
	}
	return s
}
