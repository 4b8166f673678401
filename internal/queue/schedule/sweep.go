package schedule

import (
	"strings"
	"time"

	"github.com/fanfold/fanfold/replication"
)

const sweepEvery = 10 * time.Minute

func (s *Scheduler) runSweep() {
	for s.cfg.Host.Sleep(sweepEvery) {
		if err := s.sweep(); err != nil {
			s.cfg.Host.Log.Debug("the ticks of deleted schedules are kept until the next attempt", "cause", err)
		}
	}
}

// sweep makes this node's replicas forget the ticks of schedules that were deleted or reset. It reads the
// replicas first and the current metadata second, so a new schedule is never taken for a deleted one.
func (s *Scheduler) sweep() error {
	unused := map[int64]replica{}
	for t := range s.cfg.Queues.Image().Topics() {
		for number := range t.Partitions {
			if r := s.replicaOf(replication.GroupID{Topic: t.ID, Partition: int32(number)}); r != nil {
				for _, producer := range r.TickProducers() {
					unused[producer] = r
				}
			}
		}
	}
	if len(unused) == 0 {
		return nil
	}
	image, err := s.cfg.Queues.CurrentImage(s.cfg.Host.UntilStop())
	if err != nil {
		return err
	}
	for key := range image.Definitions(Prefix) {
		def, err := Find(image, strings.TrimPrefix(key, Prefix))
		if err != nil {
			return err
		}
		delete(unused, def.Producer)
		delete(unused, def.manualProducer())
	}
	for producer, r := range unused {
		r.ForgetTicks(producer)
	}
	return nil
}
