// Package replication runs Raft groups: one for each partition replica ([Group]) and one for
// the cluster's metadata ([MetadataGroup]). It is the only package that imports
// hashicorp/raft. A [log.Log] serves as Raft's log, a vote file as its stable store, and a
// small manifest as its snapshots. All groups of a node share the connections to its peers
// ([Router], package peer). They also share one detector of living nodes, and one decision
// about who stands for election ([Node]).
//
// The caller gives each partition's group a state machine, the [Machine]. It gets its
// proposals back in the order of the log:
//
//	Propose → queue → raft → store.StoreLogs (write, sync) → Stored
//	                                  └→ majority → Apply → Applied
//
// If the group has one voter, its own durable log is the majority. Then the store itself
// calls Apply, right after the sync. When raft delivers the same entries later, they are
// skipped by their index. With more voters, Apply is called when raft says so. Everything
// else is the same.
//
// # Where things are
//
//   - Living nodes: internal/detector decides; liveness.go and heartbeat.go run it.
//   - Elections: internal/election decides; elections.go runs it, and candidate.go is a
//     replica as it sees it. Leaders that stop leading: step_down.go, leave_leader.go,
//     give_up.go, handover.go and resign.go. Who leads what: leaders.go. Whether that is still true:
//     confirm.go. Calls for this module only: extra.go, and faults.go for a node with a
//     storage fault.
//   - Transport: router.go for a node, transport*.go for a group, rpc.go for Raft's
//     requests, group_heartbeats.go and commit_notices.go for what many groups send together.
//   - A partition's group: group.go, run.go, instance.go, propose.go, store.go, fsm.go,
//     announce.go, follow.go, membership.go, votes.go.
//   - Snapshots: snapshot*.go, settle.go; whole segments for a replica far behind: install*.go.
//   - The metadata's group: metadata*.go.
//
// # Invariants
//
//   - The Machine's Stored, Apply and Applied are called in the order of the log, by one
//     goroutine at a time. Each Raft instance calls them once for each index.
//   - An entry reaches Apply only when it is durable on a majority. Topics with
//     flush.messages above 1 relax exactly this. So does raft's no-op in a group of one replica.
//   - The store never returns an error over which raft would panic or go on with a wrong last
//     index. It marks the replica as failed and ends raft's goroutine with runtime.Goexit. The
//     group's owner goroutine then checks the log again and starts a new instance over it,
//     after a pause that grows.
//   - What was checked in one term is never appended in another. The store writes a void
//     entry in its place.
//   - If a replica's directory is missing and its votes are known, it is not started. It
//     would vote as if it remembered its log.
//   - A fetched log (install.go) replaces only a log that does not hold the fetched one's
//     last entry. So nothing that is lost by that was committed.
//   - If a leader's answer to a metadata command is lost, the next leader gets the command
//     too (ErrOutcomeUnknown). The result is that of the last time, from the machine of the
//     node that proposed it.
//   - A node that comes back without its metadata, or with another directory, has no vote
//     there until it has everything (Forget, Member).
//   - Raft never installs a snapshot of the metadata, because it would leave a log of other
//     entries behind it. The snapshot is written, and a new instance is started over it.
//
// # What hashicorp/raft does
//
// This package has an answer to each of these habits of the library. If it is taken out, the
// test fails.
//
//	follower commits entries that the leader has not shown to be its own   TestDivergentTailIsNotCommitted
//	panics, or goes on, after an error of the store                        TestFollowersDiskFails, TestGroupFailsAndComesBack
//	stands for election again and again on a failing disk                  TestGroupBacksOff, TestGroupFullDiskBurnsNoTerms
//	replicates only after the leader's own sync                            TestLeaderAndFollowersSyncTogether
//	cannot commit while it stores the next entries                         TestCommitDoesNotWaitForTheNextSync
//	chooses between new proposals and commits at random                    TestClusterLatencyUnderLoad
//	compares errors by identity or by their text                           TestStoreNotFoundIsBare, TestStableStore
//	does not show configurations to a plain FSM                            TestSnapshotBehindConfiguration
//	appends a proposal in a later term than it came in                     TestGroupVoidsStaleProposals
//	says that an entry is stored only when it is committed                 TestClusterStoredBeforeCommitted
//	keeps a proposal's bytes until it is committed                         TestClusterUncommittedTakesNoMemory
//	limits the entries of a request, not its bytes                         TestRequestsToAFollowerFarBehind
//	deletes entries that a snapshot covers                                 TestStoreDeletesSuffixOnly
//	installs no snapshot over a longer log                                 TestClusterDivergedLeaderIsReplaced
//	takes no proposals after a failed transfer of leadership               TestClusterTransferInVain
//	allows terms that do not fit into a leader epoch                       TestStoreRefuses, TestTermsAboveEpochsAreRefused
//	writes a heartbeat's term while it writes its own                      TestHeartbeatLowersNoTerm
//	reads its log while another leader's replaces it                       TestClusterDeposedLeaderSendsNothing
//	waits for its timers before it elects a leader                         TestClusterFailover, TestNodeAlone
//	lets candidates split the votes                                        TestClusterFailoverOfMany
//	votes for another replica without telling the leader                   TestClusterVotersLeaveTheirLeader
//	does not vote for a replica that it has not heard of                   TestClusterVoteForUnknownReplica
//	forgets waiting callers when it is shut down                           TestMetadataClosesOverQueue, TestClusterDiskFailsDuringAChange
//	reads every leader's oldest entry every ten seconds                    TestIdleQueuesCostNothing (simtest)
//	tells followers late what is committed                                 TestClusterFirstLeaders
//
// # Goroutines and locks
//
// Each Group has
//
//   - an owner (run), which waits for raft's three goroutines of each instance;
//   - one that starts an instance, and one that carries out a change of replicas;
//   - timers that flush.
//
// A MetadataGroup has an owner too, and one goroutine that keeps its members. Each request
// of another node that is carried out has one; the transport waits for them when it is
// closed.
//
// A Node has a ticker and one goroutine that finds out whether the node still leads
// (confirms). A few more serve or await parts of logs, one for each request. One keeps the
// table of leaders, and one gives turns to changes of replicas. If there are peers, it also has one goroutine each
//
//   - to send heartbeats and check who is heard (detector);
//   - to pass on what that finds;
//   - to decide who stands for election (elector);
//   - to tell followers about commits.
//
// A store that fails ends its goroutine with Goexit, so code that calls it never runs on the
// owner. A failed instance sets a flag (Group.fail), which the owner checks first. When the
// instance's channel broken is closed, the owner gives up whatever it waits for.
//
// Lock order: Group.applyMu, the machine's own mutex, Group.mu.
package replication
