// Package clock is a node's only source of wall-clock time.
//
// The system clock of one machine can be wrong by any amount at any moment, and a broker that believed it would
// expire jobs and delete records that cannot be brought back. So a [Clock] advances by the monotonic clock from the
// last agreed time, and changes only after a comparison with the system clocks of the other nodes:
//
//  1. If a majority of the nodes agree, the node uses its own system clock if that is one of them, and the
//     majority's time otherwise.
//  2. If the cluster has no majority to ask, as with a single node, and the running nodes agree, the node follows its
//     system clock. A jump forward then postpones deletions, because sleep and a wrong clock look the same.
//  3. Otherwise the node keeps its time. A starting node has none yet, so it takes that of a node which has one.
//  4. If two nodes' times are equally credible and differ, both nodes are in [Doubt]. They keep working by the earlier
//     time while the difference is at most [MaxTimestampError], and otherwise delete nothing.
//
// Use [Clock.Now] for every time that is stored, sent, or compared with a timestamp. Use time.Now for timeouts and
// durations, which Go measures by the monotonic clock. TestWallClockHasOneSource in internal/testing/lint
// enforces this. Code that deletes something because of its age must also ask [Clock.MayDelete].
//
// The package starts no goroutine. The node runs [Clock.Run].
package clock
