package finding

import (
	"fmt"

	"github.com/fanfold/fanfold/internal/text/units"
)

// The rules for disks are here because clients also apply them, to brokers that report only their free space.

// fullAt is the share of a disk that may be in use before it is a problem.
const fullAt = 0.95

// TakesNoRecords reports whether a node refuses producers for lack of space on a disk. The limits are
// those of log.DiskReserve.
func TakesNoRecords(totalBytes, freeBytes int64) bool {
	return freeBytes >= 0 && freeBytes < reserve(totalBytes)
}

func reserve(totalBytes int64) int64 { return min(128<<20, totalBytes/10) }

// BytesUntilFull returns how much can be written to a disk before it is a problem. It is negative if it is one already.
func BytesUntilFull(totalBytes, freeBytes int64) int64 {
	return freeBytes - max(int64(float64(totalBytes)*(1-fullAt)), reserve(totalBytes))
}

// Fullness returns a text such as "97% full". It is empty unless the disk is known to be nearly full.
func Fullness(totalBytes, freeBytes int64) string {
	if totalBytes <= 0 || freeBytes < 0 {
		return ""
	}
	if float64(freeBytes) > float64(totalBytes)*(1-fullAt) && !TakesNoRecords(totalBytes, freeBytes) {
		return ""
	}
	return fmt.Sprintf("%d%% full", int(100*(1-float64(freeBytes)/float64(totalBytes))))
}

// OfDisk returns the problem of a disk, if it has one. name is a text such as "its disk".
func OfDisk(name string, totalBytes, freeBytes int64, failure error) []Finding {
	f := Finding{Severity: Problem, Source: Disk}
	switch full := Fullness(totalBytes, freeBytes); {
	case failure != nil:
		f.What = fmt.Sprintf("%s: %v", name, failure)
		f.Fix = "check the node's log and that the volume is mounted; see docs/operation/disks.md"
	case full != "":
		f.What = fmt.Sprintf("%s is %s, %s are free", name, full, units.FormatBytes(freeBytes))
		f.Fix = "enlarge the volume, or move replicas to other nodes: fanfold cluster rebalance. If fanfold queue list shows a backlog, " +
			"run more workers, because retention keeps unfinished jobs. Only if you can lose their records, shorten the retention of topics or delete them"
	default:
		return nil
	}
	return []Finding{f}
}
