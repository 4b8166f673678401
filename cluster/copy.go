package cluster

import "fmt"

// A copy of a cluster, for example to try a backup, is a cluster of its own. Each node's copy is
// changed by itself, and all must come to the same metadata. So each command is changed by the
// same rule, which needs nothing else. A machine that applies the changed commands comes to the
// changed snapshot.

// CopiedCommand returns a command as it stands in the log of a copied cluster. There the
// cluster has another id, and the nodes have no addresses, because those belong to the
// original. Commands without either are returned as they are. The error is one of
// [Decode].
func CopiedCommand(command []byte, clusterID string) ([]byte, error) {
	decoded, err := Decode(command)
	if err != nil {
		return nil, err
	}
	switch c := decoded.(type) {
	case *BootstrapCluster:
		if c.ClusterID != "" { // or it was refused
			c.ClusterID = clusterID
		}
	case *RegisterNode:
		if c.Node.listenersError() == nil { // likewise
			c.Node.Listeners = nil
		}
	default:
		return command, nil
	}
	return Encode(decoded), nil
}

// CopiedSnapshot does the same to a snapshot. The error is one of [Machine.Restore].
func CopiedSnapshot(snapshot []byte, clusterID string) ([]byte, error) {
	i, err := decodeSnapshot(snapshot)
	if err != nil {
		return nil, fmt.Errorf("copy cluster metadata: %w", err)
	}
	if i.clusterID != "" {
		i.clusterID = clusterID
	}
	i.ownNodes()
	for _, n := range i.nodes {
		n.Listeners = nil
	}
	return i.Snapshot(), nil
}
