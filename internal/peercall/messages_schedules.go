package peercall

import "github.com/fanfold/fanfold/internal/node"

// The calls for schedules.
const (
	Schedule LeaderCall[ScheduleRequest, ResultAnswer] = 230
	Clock    Call                                      = node.ClockCall // package node responds to it
)

// ScheduleRequest asks for the status of a schedule, whose name is in the place of the key's group.
type ScheduleRequest struct {
	Key
	RunMillis int64 // if not 0, a job with this tick is published first, unless it exists
}

func (q ScheduleRequest) pack() frame { return frame{key: q.Key, millis: q.RunMillis} }

func (ScheduleRequest) unpack(f frame) ScheduleRequest { return ScheduleRequest{f.key, f.millis} }
