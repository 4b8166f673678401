package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// Patience limits the time and the number of unindexed dead letters that a call spends on distinguishing dead jobs from
// finished ones. Beyond either limit, the node reports the job's state as unknown and keeps reading in the background.
type Patience struct {
	offsets int64
	time    time.Duration
}

// These are the limits for showing a job, for a search, and for changing a dead job.
var (
	ToLook   = Patience{2 * blockOffsets, 5 * time.Second}
	toSearch = Patience{unbounded, 5 * time.Second}
	toChange = Patience{unbounded, 20 * time.Second}
)

// ErrNotKnownYet says that a job may be among dead letters that the node is still reading.
var ErrNotKnownYet error = queuewire.Fail(kerr.RequestTimedOut, "", "this node is still reading the dead letters; try again in a few seconds")

// parallelIndexLookups is how many partitions of a dead-letter topic one call checks concurrently.
const parallelIndexLookups = 8

// resolveDeadOrFinished determines which of the jobs that leaders report as finished are actually dead. A redrive may
// remove a dead letter just before the lookup, and the job may die again before its leader is next queried. A job
// therefore counts as finished only if the leader and the dead-letter lookup agree twice in a row.
func resolveDeadOrFinished(ctx context.Context, n Node, q Queue, patience Patience, jobs ...*Job) {
	decided := func(j *Job) bool { return j.State != queuewire.Finished || j.Unsure != nil }
	for round := 0; round < 2 && len(jobs) > 0; round++ {
		if !findDeadLetters(ctx, n, q, patience, jobs...) {
			return
		}
		jobs = slices.DeleteFunc(slices.Clone(jobs), decided)
		if err := askStates(ctx, n, q, jobs); err != nil && !errors.Is(err, kerr.ResourceNotFound) { // its topic was created again
			for _, j := range jobs {
				j.setUnsure(err)
			}
		}
		jobs = slices.DeleteFunc(jobs, decided)
	}
}

// findDeadLetters attaches dead letters to jobs of one queue. It returns false if the queue keeps no dead letters. A
// recreated topic reuses job names, so a dead letter from the old topic is used only if no new job has that name, or
// nothing remains of the new job.
func findDeadLetters(ctx context.Context, n Node, q Queue, patience Patience, jobs ...*Job) bool {
	names, byName := make([]queuewire.JobName, len(jobs)), map[queuewire.JobName]*Job{}
	for i, j := range jobs {
		names[i], byName[j.Name] = j.Name, j
	}
	topics, failure := deadTopics(ctx, n, q)
	if also := jobs[0].alsoIn; also != "" && !slices.Contains(topics, also) {
		topics = append(topics, also)
	}
	topicID := ""
	if len(topics) > 0 {
		if log, err := LogOf(ctx, n, q.Topic, Want{}); err == nil {
			topicID = log.IDText()
		}
	}
	for _, topic := range topics {
		hits, err := lookUpHashes(ctx, n, topic, newHashSet(names, q.Group), patience)
		if failure = cmp.Or(failure, err); len(hits) == 0 {
			continue
		}
		failure = cmp.Or(failure, Each(ctx, n, Selection{Queue: q, Dead: true, In: topic, Only: hits}, time.Time{}, func(dead *Job) (keepGoing bool) {
			if j := byName[dead.Name]; j != nil {
				j.addLetter(dead.Letter, topicID)
			}
			return true
		}))
	}
	for _, j := range jobs {
		if len(j.letters) > 0 {
			j.adopt(j.letters[0])
		} else if failure != nil {
			j.setUnsure(failure)
		}
	}
	return len(topics) > 0
}

// addLetter keeps one dead letter per topic: the first that certainly belongs to the job, or else the last with the
// job's name.
func (j *Job) addLetter(l *Letter, topicID string) {
	record := j.own()
	if record != nil && !l.isOf(record) {
		return
	}
	i := slices.IndexFunc(j.letters, inTopic(l.Record.Topic))
	if i >= 0 && (record != nil || j.letters[i].topicID == topicID) {
		return
	}
	l.Record = detached(l.Record)
	j.letters = append(slices.DeleteFunc(j.letters, inTopic(l.Record.Topic)), l)
}

// adopt marks the job as dead and attaches the dead letter to it.
func (j *Job) adopt(l *Letter) {
	j.Record = j.own()
	j.fromLetter = j.Record == nil
	if j.fromLetter {
		j.Record = l.original()
	}
	j.setDead(l)
}

// setUnsure records why the dead letters could not be checked for a job. If the user may not read them, retrying
// cannot help, so the job is still shown as finished.
func (j *Job) setUnsure(why error) {
	j.Unsure = why
	j.Notes = append(j.Notes, fmt.Sprintf("It may be dead in group %s: %s.", j.Group, why))
	if j.State == queuewire.Finished && !IsDenied(why) && !errors.Is(why, errTargetsHidden) {
		j.State = queuewire.Unknown
		j.WaitsFor = "it is not known yet whether it is finished or dead"
	}
}

func inTopic(topic string) func(*Letter) bool {
	return func(l *Letter) bool { return l.Record.Topic == topic }
}

// lookUpHashes returns the offsets of a dead-letter topic that may have the wanted jobs. With an error, there may be more.
func lookUpHashes(ctx context.Context, n Node, topic string, wanted *hashSet, patience Patience) ([]Span, error) {
	within, cancel := context.WithTimeout(ctx, patience.time)
	defer cancel()
	hits, err := n.Index().lookUp(within, n, topic, wanted, patience.offsets)
	if err != nil && within.Err() != nil {
		err = ErrNotKnownYet
	}
	if errors.Is(err, ErrNotKnownYet) {
		n.Later(func(ctx context.Context, n Node) {
			_, _ = n.Index().lookUp(ctx, n, topic, &hashSet{}, unbounded) // the next call finds what is wrong
		})
	}
	return hits, err
}

// lookUp returns the offsets that may hold the wanted jobs. It reads the unindexed part of the topic, unless that
// exceeds mostUnread offsets.
func (x *Index) lookUp(ctx context.Context, c Cluster, topic string, wanted *hashSet, mostUnread int64) ([]Span, error) {
	f, err := c.Facts(ctx, Queue{Topic: topic}, Want{Details: queuewire.Details{Partial: true}, Offsets: true, Rights: true})
	if errors.Is(err, kerr.UnknownTopicOrPartition) { // it is created with its first dead letter
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	type part struct {
		indexReader
		complete []*block
		unread   []offsetRange
	}
	parts := make([]*part, len(f.Log.Partitions))
	for i := range parts {
		parts[i] = &part{indexReader: indexReader{x, logPartition{f.Log.ID, int32(i)}, c, f.Log}}
	}
	failure := cmp.Or(wait.Each(parts, parallelIndexLookups, func(p *part) (err error) {
		if err = p.check(ctx); err == nil {
			p.complete, p.unread, err = p.plan(ctx)
		}
		return err
	})...)
	var hits []Span
	for _, p := range parts {
		for _, b := range p.complete {
			hits = wanted.appendHits(hits, p.partition, b)
		}
		for _, offsets := range p.unread {
			mostUnread -= offsets.To - offsets.From
		}
	}
	if mostUnread < 0 && f.Unreadable {
		return nil, Denied(kerr.TopicAuthorizationFailed, "read topic "+topic)
	} else if mostUnread < 0 {
		return hits, cmp.Or(failure, ErrNotKnownYet)
	}
	for _, p := range parts {
		for _, offsets := range p.unread {
			b, err := p.read(ctx, offsets)
			if err != nil {
				return hits, err
			}
			hits = wanted.appendHits(hits, p.partition, b)
		}
	}
	return hits, failure
}
