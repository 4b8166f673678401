// Package simtest runs a whole cluster in one process under testing/synctest:
// the broker's and hashicorp/raft's own code over a network in memory (simnet)
// and disks in memory that lose what was not synced (crashfs.Mem), with clients that
// speak the real protocol. An hour of it takes minutes.
//
// A [Cluster] is for any test. It has nodes to start, stop, kill and heal, and a cheap
// [Client]. A [Simulation] is a complete run:
//
//   - A seed decides what clients write and read, and which faults happen. After each fault
//     the clients must be able to go on.
//   - Share groups work on some of the records. They have to finish with all of them, and then
//     get nothing more.
//   - Clients write transactions over several partitions and groups. They abort some, die within
//     others, and take transactional ids from each other. Package listappend checks what readers
//     of committed records saw. In the end no transaction may be open.
//   - At the end everything is read, and what the disks of all replicas would keep is compared.
//     Then all nodes lose their power, and everything is read again.
//   - The history checker looks for mistakes in what the clients saw. Answers that no client may
//     get, such as that a record was taken back after it was read, are complaints. They fail a
//     run too.
//
// With [Simulation.Library] the programs of package libload use package client, and history.CheckLibrary judges them.
// Leaders and coordinators then move between running nodes, nodes are silent for long, and topics get more partitions.
//
// With [Simulation.Operator] a run has only queues, and an operator who uses the code of the command
// line between the faults: it changes settings, redrives, purges, creates topics again, adds a group, and
// restores the cluster from copies of different moments. history.CheckPromises judges that run. A
// further promise needs a method there, and perhaps a kind of history.Event.
//
// With [Simulation.Resized] an operator grows, shrinks and restarts a cluster with racks, while writers use most of
// the speed of its links. Whenever the status has no problem, a node or a rack that no risk names may be killed.
// Nothing may be lost, and no partition, group or metadata may pause for longer than a failover.
//
// With [Simulation.Sick] one node keeps running with a fault that is never healed. All work must continue in the
// promised time, and the command line must name the node and the cause, whichever node it asks.
//
// With [Simulation.Tiered] old records are only in a store. It fails, hangs, answers slowly, and carries out writes
// after it has reported an error. The checkers are the same, and the operator also rewinds a queue.
//
// With [Simulation.Mirrored] package mirror copies the cluster to a second one, which has faults and readers of its own.
// Mirrors are killed, and sometimes two run. The same checkers judge what is read at the target. In the end both clusters
// have the same bounds and offsets of groups, the reported losses fit the records that were not copied, and the
// copy is promoted and written to. The target's history and trace are in the folder "target".
//
// A seed does not decide in which order goroutines run. So a failing run keeps its history and
// its trace.
//
// # Rules of the bubble
//
// Time goes on only while every goroutine waits for another one of the bubble. Waiting for a
// sync.Mutex does not count. If its holder sleeps or waits for a hanging disk, and another
// goroutine wants it, time stands still. So a lock that is held during a wait must be a
// lock.Mutex. For the same reason, disks only hang in their syncs. Nothing in the bubble may come
// from outside: no sockets, and no files of the operating system, except those for history and
// trace.
//
// franz-go's consumer groups and transactions hold mutexes while they wait for a broker. Its build tag synctests
// replaces these mutexes with channels. So SubscribeInOrder and AckWith take part only in a build with that tag.
//
// # Goroutines
//
// Each process of a node has those of its broker. Kill, Stop and Close wait for them, so that even
// a killed process has ended before its node starts again. A run waits for its clients.
package simtest
