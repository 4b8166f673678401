// Package plan says which replicas to move when nodes come and go. It is pure: a
// planner turns a [Layout] into a list of [Move]s, or says why it cannot. Commands
// make the layout from what they learn over Kafka's protocol. The same layout always
// gives the same plan. After a plan was carried out, the same planner finds nothing to
// do, unless a disk was too full to take a replica before others had left it.
//
//	Add          replicas for nodes that have few: moves onto them alone
//	Decommission every replica of a node elsewhere
//	Rebalance    replicas, bytes and preferred leaders even on all nodes
//	Factor       more or fewer replicas for a topic
//	Protect      the replicas that survive the loss of any node or rack
//
// # Rules
//
//   - No move takes a partition to fewer racks than it is on. A node without a
//     rack stands alone.
//   - Nothing moves onto a node that is being emptied or does not answer.
//   - A partition that has no leader, or no majority, cannot change its replicas. Add
//     and Rebalance leave it where it is, and the others refuse.
//   - Add and Rebalance move replicas off a full disk, and fill no disk. The others must place
//     their replicas, so they only prefer a node that has the capacity.
//   - Replicas are spread evenly first: one node has at most one more than another, if racks,
//     disks and the nodes' state allow it. Then nodes whose bytes differ by more than a tenth
//     exchange large replicas for small ones. Replicas that are too small to close that gap stay.
//   - Preferred leaders come last. In this order, the planner spreads all leaders, each topic's
//     leaders and the leaders of queues, and gives a queue the leader of its state.
//   - Another order of the same replicas is a move too. It changes who leads, and
//     copies nothing.
package plan
