// Package admin finds out everything about a cluster, its topics and its groups, and changes
// them. It serves the command line, and any other program that shows the same to people.
//
// It uses Kafka's protocol like any other client, without private access. So whatever a user may
// not do is refused here too. Brokers of other makers get fewer questions. Each function takes a
// [Client] and a context, returns plain structs, and prints nothing. Long work reports its
// progress to a function of the caller. The command line writes the structs with JSON names for
// -o json, so these names must not change.
//
// It holds no rule of a queue. It sends calls, runs package jobs, and words the results for the command line. The kafka_….go
// files do the work of a call with Kafka's own requests. They serve Apache Kafka, groups whose names are too long for a
// call (over 255 bytes), and the source of a mirror, which may be any version of Fanfold.
//
//	cluster.go, quorum.go       nodes, disks, and the Raft groups of metadata and partitions
//	status.go, health.go        whether a cluster is well, and what to do if it is not
//	plan.go, plan_….go          planning moves of replicas, and making them
//	moves.go, progress.go       moves that are under way
//	leaders.go, recover.go      elections: of preferred replicas, and after a loss
//	groups.go, groups_….go      groups of all types
//	lag.go, ranges.go           how old the oldest unread record is
//	offsets_reset.go            moving a group's offsets
//	topics.go, topics_….go      topics and their configs
//	queues.go, queues_….go      the calls about queues, and their JSON
//	queues_advice.go            the command line's remedy for each finding
//	kafka_….go                  describing, listing, creating and deleting queues without calls
//	job.go, jobs_many.go        the calls about jobs, and their JSON
//	jobs_cluster.go             what package jobs needs when it runs in a client, with any broker
//	records/ a package of its own: reading and publishing records
//	configs.go                  configs of running brokers
//	acls.go, acls_words.go      who may do what, also as people write it
//	quotas.go                   how much they may do
//	users.go                    users with passwords
//	client.go, security.go, ask.go, errors.go, text.go
//
// A [Client] owns the goroutines of its franz-go client, which end with Close.
package admin
