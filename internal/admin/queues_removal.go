package admin

import (
	"fmt"
)

// Removed counts the jobs that rules of a queue have removed, since the leaders of its partitions began.
type Removed struct {
	Expired    int64 `json:"expired"`
	Overflowed int64 `json:"overflowed"` // they were the oldest of a full queue
	Dropped    int64 `json:"dropped"`    // they have no dead letter
}

// sumRemoved adds up what the partitions have removed. It is nil if that is nothing.
func sumRemoved(partitions []QueuePartition) *Removed {
	var sum Removed
	for _, p := range partitions {
		sum.Expired += p.removed.Expired
		sum.Overflowed += p.removed.Overflowed
		sum.Dropped += p.removed.Dropped
	}
	if sum == (Removed{}) {
		return nil
	}
	return &sum
}

func (r *Removed) String() string {
	return fmt.Sprintf("%d expired, %d overflowed, %d dropped without a dead letter (since the leaders began)", r.Expired, r.Overflowed, r.Dropped)
}
