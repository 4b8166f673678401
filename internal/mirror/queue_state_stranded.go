package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/wait"
)

// A job is stranded if it has moved to a topic that this mirror does not copy. It stays open in the queue that it came
// from, for as long as its dead letter is unfinished at the source and missing at the target. A state does not record why a
// job is finished, so the mirror reads the headers of such dead letters.

// strandedJobs has the stranded jobs of one round.
type strandedJobs struct {
	offsets map[*stateCopy][]int64
	// errs maps a queue to the reason why its stranded jobs are unknown.
	errs map[*queueCopy]error
}

// unmirroredTopic gets dead letters of mirrored queues, and is not copied by this mirror.
type unmirroredTopic struct {
	name       string
	id         mirrorwire.ID
	partitions []*unmirroredPartition
}

type unmirroredPartition struct {
	// holder is the state of the dead-letter queue, which records which dead letters are finished.
	holder *remoteState
	// next is the offset at which to continue reading.
	next int64
	// letters lists the unfinished dead letters below next, in offset order.
	letters []deadLetter
}

// deadLetter is the position of a dead letter, and that of its job.
type deadLetter struct {
	offset       int64
	from         admin.Queue
	jobPartition int32
	jobOffset    int64
}

// findStranded finds the stranded jobs. It must run after the states are read, so that it sees the dead letters of all
// jobs that those states show as finished.
func (s *stateRound) findStranded(ctx context.Context) *strandedJobs {
	known := map[string]*unmirroredTopic{}
	senders := map[admin.Queue]*queueCopy{}
	var senderTopics []string
	for topic, queues := range s.senders {
		for _, q := range queues {
			if s.mirrors[topic] == nil && !q.hasOnlyStarts() {
				known[topic] = cmp.Or(s.syncer.unmirrored[topic], &unmirroredTopic{name: topic})
				senders[q.Queue] = q
				senderTopics = append(senderTopics, q.Topic)
			}
		}
	}
	s.syncer.unmirrored = known
	starts := s.target.offsets(ctx, logStart, slices.Compact(slices.Sorted(slices.Values(senderTopics))))
	found := &strandedJobs{offsets: map[*stateCopy][]int64{}, errs: map[*queueCopy]error{}}
	names := slices.Sorted(maps.Keys(known))
	errs := wait.Each(names, groupsPerBatch, func(name string) error { return s.readUnmirrored(ctx, known[name]) })
	for i, name := range names {
		if jobs.IsDenied(errs[i]) {
			s.logOnce("the dead letters in %s would be lost in a failover, because the topic is not mirrored and cannot be read: %v", name, errs[i])
		} else if errs[i] != nil {
			for _, q := range s.senders[name] {
				found.errs[q] = fmt.Errorf("read its dead letters in %s: %w", name, errs[i])
			}
		}
		for _, p := range known[name].partitions {
			found.add(p.letters, senders, starts)
		}
	}
	return found
}

// add adds the jobs of dead letters, if the copies still have their records.
func (found *strandedJobs) add(letters []deadLetter, senders map[admin.Queue]*queueCopy, starts map[string]topicOffsets) {
	for _, l := range letters {
		q := senders[l.from]
		if q == nil || l.jobPartition < 0 || int(l.jobPartition) >= len(q.partitions) { // any client can write these headers
			continue
		}
		p := q.partitions[l.jobPartition]
		if l.jobOffset >= max(0, starts[q.Topic].of(int(l.jobPartition))) && l.jobOffset < p.source.state.End() {
			found.offsets[p] = append(found.offsets[p], l.jobOffset)
		}
	}
}

// hasOnlyStarts reports whether one of the clusters cannot copy more of the queue than its start offsets.
func (q *queueCopy) hasOnlyStarts() bool {
	return slices.ContainsFunc(q.partitions, func(p *stateCopy) bool {
		return errors.Is(p.source.err, errOnlyStarts) || errors.Is(p.target.err, errOnlyStarts)
	})
}

// readUnmirrored brings the dead letters of a topic up to date. After a timeout the next round continues.
func (s *stateRound) readUnmirrored(ctx context.Context, t *unmirroredTopic) error {
	timeout := requestTimeout
	if s.promoting {
		timeout = max(timeout, s.source.Timeout())
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	log, err := jobs.LogOf(ctx, s.source.Cluster(), t.name, jobs.Want{Offsets: true})
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		t.partitions = nil
		return nil
	} else if err != nil {
		return err
	}
	if log.ID != t.id || len(log.Partitions) < len(t.partitions) {
		*t = unmirroredTopic{name: t.name, id: log.ID}
	}
	var holders []*remoteState
	for number := range log.Partitions {
		if number == len(t.partitions) {
			t.partitions = append(t.partitions, &unmirroredPartition{holder: newRemoteState(t.id, t.name, int32(number))})
		}
		holders = append(holders, t.partitions[number].holder)
	}
	s.source.readStates(ctx, holders, false) // on failure the earlier state is used, which keeps more jobs open
	copied, err := s.copiedElsewhere(ctx, t)
	for number := 0; number < len(t.partitions) && err == nil; number++ {
		err = t.partitions[number].read(ctx, s.source.Cluster(), log, int32(number), copied.of(number))
	}
	return err
}

// copiedElsewhere returns how far another mirror has copied a topic.
func (s *stateRound) copiedElsewhere(ctx context.Context, t *unmirroredTopic) (none topicOffsets, _ error) {
	mirrors, _, err := admin.ListMirrors(ctx, s.target.Client, t.name)
	switch {
	case err != nil:
		return none, err
	case len(mirrors) == 0 || mirrors[0].Source.Topic != t.id:
		s.logOnce("%s has the dead letters of a mirrored queue, but is not mirrored, so their jobs run again after a promotion; mirror it too", t.name)
		return none, nil
	case mirrors[0].Promoted():
		return topicOffsets{at: mirrors[0].PromotedAt}, nil
	}
	log, err := jobs.LogOf(ctx, s.target.Cluster(), t.name, jobs.Want{Offsets: true})
	if err != nil {
		return none, err
	}
	return topicOffsets{at: log.Ends()}, nil
}

// read adds the new dead letters, and drops those that are deleted, finished or copied.
func (p *unmirroredPartition) read(ctx context.Context, source jobs.Cluster, log *jobs.Log, number int32, copiedEnd int64) error {
	extent := log.Partitions[number]
	if extent.Err != nil {
		return extent.Err
	}
	from := max(extent.Start, copiedEnd, p.holder.state.FirstOpen())
	for p.next = max(p.next, from); p.next < extent.End; {
		fetched, err := source.Read(ctx, jobs.Fetch{Log: log, Partition: number, Offset: p.next, Bytes: jobs.ReadBytes})
		if bad, ok := errors.AsType[*jobs.UndecodableError](err); ok && bad.End() > p.next {
			fetched.Next = bad.End() // a client has written that batch, so it has no dead letters
		} else if err != nil {
			return err
		}
		if fetched.Next <= p.next {
			return fmt.Errorf("the source does not serve offset %d of partition %d yet", p.next, number)
		}
		for _, r := range fetched.Records {
			if letter, ok := jobs.LetterOf(r); ok && r.Offset >= p.next {
				job := letter.Job().Name
				p.letters = append(p.letters, deadLetter{r.Offset, letter.Queue, job.Partition, job.Offset})
			}
		}
		p.next = fetched.Next
	}
	holder := share.Cursor{Of: p.holder.state}
	p.letters = slices.DeleteFunc(p.letters, func(l deadLetter) bool {
		return l.offset < from || holder.At(l.offset).Status == share.Acknowledged
	})
	return nil
}
