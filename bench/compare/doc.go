//go:build linux

// Command compare measures Fanfold beside Apache Kafka, NATS JetStream, RabbitMQ, ElasticMQ and the
// floor (bench/floor), on one machine and in one run. If others use the machine too, a figure says little
// without the figure of another system from the same minutes.
//
//	go run ./bench/compare                                    what bench/RESULTS.md has
//	go run ./bench/compare -continue                          the rest of a run that was interrupted, or had failures
//	go run ./bench/compare -warm 5                            the whole run, with five times the warm-up for brokers in Java
//	go run ./bench/compare -publish -idle 8s -within 50m      the whole run, with a time budget
//	go run ./bench/compare -workloads readme -publish         the README's table
//	go run ./bench/compare -workloads limits -before ../old   the hard cases: before, now and a rival
//	go run ./bench/compare -list                              the workloads
//	go run ./bench/compare -short -workloads produce-1k       one of them, briefly, beside Kafka alone
//	go run ./bench/compare -quick -systems fanfold            does everything work?
//	go run ./bench/compare -workloads failover-kill -runs 30  30 kills of each system's leaders
//	go run ./bench/compare -before ../old -systems fanfold    is anything slower than in another source tree?
//	go run ./bench/compare -workloads queue-feature -queue-config fanfold.delivery.fair=true   what does a feature cost?
//	go run ./bench/compare -report                            only writes RESULTS.md and the README's table again
//
// Every system runs on the loopback address. Kafka and RabbitMQ keep running from one published
// workload to the next. A broker in Java repeats a workload until it gets no faster and its compilers
// have little to do, or until the workload's time for that is over. Then the systems take turns, in another
// order each round. Between turns the topic is deleted and the file systems are synced, so that no
// system pays for unwritten pages of another one. CPU time, memory and bytes written are those of
// the server's process, from /proc, in the time that counts. Every run is verified: what was
// acknowledged is read back, and compared by count and checksum. If a run fails this, it fails as a
// whole.
//
// In workloads of three nodes, every system is a cluster of three processes on this machine, and
// topics have three replicas. CPU time, memory and bytes written are the sums of all nodes. If a node
// is killed or stopped, that is part of its system's turn, which ends when all replicas are in sync
// again. The results of each workload are in a file of their own, and every run writes RESULTS.md
// from all files in that directory. Each of the first three commands replaces the published results in
// bench/results. Any other run writes to bin/results, unless -out names another directory. With -publish it
// also removes the older results of its workloads from bench/results, and copies each new result there
// as soon as it has it.
//
// Fanfold and the floor are built from the source tree, and an earlier release from Git's history.
// The jars of Apache Kafka and ElasticMQ come from Maven Central,
// the JetStream server from its Go module, and RabbitMQ from conda-forge (by micromamba). All are
// kept in the user's cache. What cannot be fetched or run is left out, and the results say so.
package main
