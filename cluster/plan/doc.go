// Package plan says which replicas to move when nodes come and go. It is pure: a
// planner turns a [Layout] into a list of [Move]s, or says why it cannot. Commands
// make the layout from what they learn over Kafka's protocol. The same layout always
// gives the same plan. After a plan was carried out, the same planner finds nothing to
// do.
//
//	Add          replicas for nodes that have few: moves onto them alone
//	Decommission every replica of a node elsewhere
//	Rebalance    replicas and preferred leaders even on all nodes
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
//   - Replicas are spread evenly first, then preferred leaders: one node has at most
//     one more than another, if racks and the nodes' state allow it. Among the plans
//     that do this, the planner takes one that spreads each topic's replicas and leaders,
//     leaves leaders where they are, and copies as few replicas and bytes as possible.
//   - Another order of the same replicas is a move too. It changes who leads, and
//     copies nothing.
package plan
