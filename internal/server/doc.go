// Package server is the one place that puts a node together: the data directory and the cluster
// (internal/node), Kafka's listeners (broker), the HTTP port (internal/web) with its API, the port for other
// nodes, the audit log, the watchers of certificates and the memory limit. `fanfold serve`,
// fanfoldtest and the simulation all start their nodes here.
//
// [Open] binds all ports before it opens the data directory. A port that is taken is so reported
// before anything is written, and /readyz can say what the node waits for. [Server.Close] goes the
// other way: clients first, the data directory last.
//
// A [Server] owns one goroutine for each watcher and one for the memory limit. Close waits for them.
package server
