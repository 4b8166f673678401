package broker

import (
	"context"

	"github.com/fanfold/fanfold/internal/node"
)

// Package internal/node has what makes this process a member of its cluster. These names
// are kept for programs that run a broker themselves.

// FormatVersion is the version of the data directory's format that this program writes.
//
// Deprecated: the file fanfold.json names it.
const FormatVersion = node.FormatVersion

// PeerListener is the name that a node's address for other nodes has in the metadata.
//
// Deprecated: run the program fanfold instead, whose --peer-listen sets it.
const PeerListener = node.PeerListener

// LocalNode is this process as a member of the cluster.
//
// Deprecated: run the program fanfold instead.
type LocalNode = node.Node

// NodeOptions configure a LocalNode.
//
// Deprecated: run the program fanfold instead.
type NodeOptions = node.Options

// PeerOptions says how the nodes of a cluster find each other.
//
// Deprecated: run the program fanfold instead.
type PeerOptions = node.PeerOptions

// OpenNode opens the data directory, and starts everything in it.
//
// Deprecated: run the program fanfold instead.
func OpenNode(ctx context.Context, opts NodeOptions) (*LocalNode, error) { return node.Open(ctx, opts) }

// StoppedMetadata is what a stopped node has of its cluster's metadata.
//
// Deprecated: use fanfold cluster recover --metadata -o json.
type StoppedMetadata = node.StoppedMetadata

// LookAtMetadata reads what a stopped node's data directory has of the cluster's metadata.
// With recover it makes that the metadata of the whole cluster.
//
// Deprecated: use fanfold cluster recover --metadata.
func LookAtMetadata(dataDir string, recover bool) (StoppedMetadata, error) {
	return node.LookAtMetadata(dataDir, recover)
}
