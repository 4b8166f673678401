// Package node is this process as a member of the cluster. It has the data directory, the
// metadata, and the replicas that the metadata places here. A [Node] forms a cluster with
// others or joins one. Then it opens, changes and closes replicas as the metadata says.
//
// This package knows nothing of clients. Package broker talks to them.
//
// # Where things are
//
//   - The start: node.go, datadir.go, form.go and membership.go (finding the others),
//     identity.go, starts.go and copy.go (telling a copy of a node from the node).
//   - The others: peers.go (addresses, handshakes, requests), leadership.go, backlog.go,
//     ask.go and space.go (what nodes ask each other).
//   - Following the metadata: reconcile.go, replicas.go, replica_table.go, moves.go, force.go,
//     orphans.go, and grow.go (more replicas for internal topics).
//   - Whether the node is in service: health.go, health_probe.go and stale_access.go.
//   - Whether the node may lead: reports.go and demote.go.
//   - The disks: disks.go, scrub.go, cleaner.go, reserve.go, files.go.
//
// # Goroutines
//
// The node owns all of its goroutines, and Close waits for them:
//
//   - reconcile brings the replicas in line with the metadata.
//   - moves tells the metadata what the groups have done: a change of replicas that is
//     finished, or a replica that lost its files. It also lets internal topics grow.
//   - balance gives leaderships back to preferred replicas.
//   - health decides whether the node is in service, and a probe writes to its disk.
//   - reports measures the links, the judge decides on demotions, and another one follows them.
//   - others clean, scrub, apply retention and close idle files.
//   - each request of another node has one while it is handled.
package node
