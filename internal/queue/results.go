package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/lease"
	"github.com/fanfold/fanfold/internal/queue/results"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
)

// AwaitJobLevel is the feature level from which a partition's leader can wait for the end of a job.
const AwaitJobLevel = 14

// EndingsLevel is the feature level from which results topics have other endings than successes, and EndedJobs works.
const EndingsLevel = 15

// KeepResultsMillis returns how long a queue keeps results, or 0.
func (s *Service) KeepResultsMillis(q queuewire.Queue) int64 {
	return setting.KeepResultsMillis(catalog.Configs(s.node.Image(), q))
}

// storeResults implements sharehub.Config.StoreResults. It discards the results if the queue no longer keeps any.
func (s *Service) storeResults(ctx context.Context, k share.Key, records []results.Record) error {
	q := queuewire.Queue{Topic: s.topicName(k.Topic), Group: k.Group}
	image, err := s.fitResultsTopic(ctx, q)
	if err != nil {
		return err
	}
	t := ResultsTopic(image, q)
	switch {
	case t == nil || setting.KeepResultsMillis(catalog.Configs(image, q)) == 0:
		return nil
	case image.IsMirror(t.Name):
		return protocol.Errorf(kerr.PolicyViolation, "topic %s is still a mirror; promote it with: fanfold mirror promote %[1]s", t.Name)
	}
	if image.FeatureLevel() < EndingsLevel {
		records = slices.DeleteFunc(slices.Clone(records), func(r results.Record) bool { return !r.Succeeded() })
	}
	ancestry := catalog.Ancestry(image, q.Topic)
	for i := range records {
		records[i].Topic = ancestry.PublishedTo(k.Topic, k.Partition, records[i].Offset)
	}
	for len(records) > 0 {
		var batch []byte
		if batch, records, err = results.Batch(q.Topic, k.Partition, records, s.host.Now()); err != nil {
			return err
		}
		if _, err := s.Publish(ctx, peercall.PublishRequest{Key: peercall.Key{Topic: t.ID, Partition: k.Partition}, Batch: batch}); err != nil {
			_, cause := protocol.ErrorOf(err)
			return protocol.Errorf(kerr.LeaderNotAvailable, "topic %s: %s", t.Name, cause)
		}
	}
	return nil
}

// findResultWithin is how long the leader of a results partition reads for one lookup.
const findResultWithin = 3 * time.Second

// FindResult returns the newest stored ending of a job, or nil. The result may have expired.
func (s *Service) FindResult(ctx context.Context, name queuewire.JobName, group string) (*results.Record, error) {
	image := s.node.Image()
	jobs := image.Topic(name.Topic)
	t := ResultsTopic(image, queuewire.Queue{Topic: name.Topic, Group: group})
	if jobs == nil || t == nil || int(name.Partition) >= len(t.Partitions) {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, findResultWithin)
	defer cancel()
	a, err := peercall.AwaitLeader(ctx, s.peers, peercall.FindResult, peercall.FindResultRequest{
		Key:      peercall.Key{Topic: t.ID, Partition: name.Partition},
		JobTopic: catalog.Ancestry(image, name.Topic).PublishedTo(jobs.ID, name.Partition, name.Offset), Offset: name.Offset,
	})
	if err != nil {
		return nil, fmt.Errorf("topic %s, partition %d: %w", t.Name, name.Partition, err)
	}
	from := kbin.Reader{Src: a.Result}
	header := from.CompactBytes()
	return results.Parse(header, from.Src), nil
}

func (s *Service) answerFindResult(ctx context.Context, req peercall.FindResultRequest, r node.Replica) (a peercall.ResultAnswer, _ error) {
	if err := s.confirmLeading(req.Key); err != nil { // a former leader lacks the newest results
		return a, err
	}
	ctx, cancel := context.WithTimeout(ctx, findResultWithin)
	defer cancel()
	found, err := s.results.Find(ctx, results.Key{Topic: req.Topic, Partition: req.Partition}, r, req.JobTopic, req.Offset)
	if errors.Is(err, context.DeadlineExceeded) {
		return a, errors.New("the leader is still indexing older results")
	}
	if found != nil {
		a.Result = append(kbin.AppendCompactBytes(nil, found.AppendHeader(nil)), found.Value...)
	}
	return a, err
}

// sweepResults frees the index of the partitions that this node no longer leads, until the host stops. It also
// adjusts the results topics of idle queues, whose setting Kafka's config requests may have changed.
func (s *Service) sweepResults() {
	for wait.For(s.host.UntilStop(), time.Minute) {
		s.results.Retain(func(k results.Key) bool { return s.Leader(k.Topic, k.Partition) == s.node.NodeID() })
		for t := range s.node.Image().Topics() {
			topic, group, marked := strings.Cut(t.Configs[setting.ResultsOf], "/")
			if marked && s.Leader(t.ID, 0) == s.node.NodeID() {
				_, _ = s.fitResultsTopic(s.host.UntilStop(), queuewire.Queue{Topic: topic, Group: group}) // a write of results reports a lasting error
			}
		}
	}
}

const (
	// longestParking bounds one wait at a leader, so that a frozen leader or a caller who has left costs little time.
	longestParking = 3 * time.Second
	// jobPollInterval is the pause between two checks if the leader cannot wait.
	jobPollInterval = 250 * time.Millisecond
)

// AwaitJobEnd waits for at most the given time, and reports whether a job may have ended. It may return early, and
// tests the job's state in each call, so its caller can simply repeat it through any failure.
func (s *Service) AwaitJobEnd(ctx context.Context, k share.Key, offset int64, longest time.Duration) bool {
	longest = min(longest, longestParking)
	if s.node.Image().FeatureLevel() >= AwaitJobLevel {
		req := peercall.AwaitJobRequest{Key: peercall.Key(k), Offset: offset, WaitMillis: longest.Milliseconds()}
		if a, err := peercall.AwaitLeaderOnce(ctx, s.peers, peercall.AwaitJobEnd, longest+time.Second, req, nil); err == nil {
			return len(a.Result) > 0
		}
	} else {
		asking, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		states, err := s.JobStates(asking, k, []int64{offset})
		if errors.Is(err, kerr.OffsetOutOfRange) || err == nil && (states[0].State == queuewire.Finished || states[0].State == queuewire.Dead) {
			return true
		}
	}
	wait.For(ctx, min(longest, jobPollInterval))
	return false
}

func (s *Service) answerAwaitJobEnd(ctx context.Context, req peercall.AwaitJobRequest, r node.Replica) (a peercall.ResultAnswer, _ error) {
	p, err := s.Open(ctx, share.Key(req.Key), r)
	if p == nil {
		return a, cmp.Or[error](err, lease.ErrNoQueue)
	}
	ctx, cancel := context.WithTimeout(ctx, units.Millis(req.WaitMillis))
	defer cancel()
	ended, err := p.AwaitEnd(ctx, req.Offset)
	if ended {
		a.Result = []byte{1}
	}
	return a, err
}

// EndedJobs returns those of a partition's offsets whose jobs may have ended. It is far cheaper than a lookup of each.
func (s *Service) EndedJobs(ctx context.Context, k share.Key, offsets []int64) (ended []int64, _ error) {
	a, err := peercall.AwaitLeaderOnce(ctx, s.peers, peercall.EndedJobs, time.Second, peercall.JobsRequest{Key: peercall.Key(k), Offsets: offsets}, nil)
	if err != nil {
		return nil, err
	}
	for i, flag := range a.Result[:min(len(a.Result), len(offsets))] {
		if flag != 0 {
			ended = append(ended, offsets[i])
		}
	}
	return ended, nil
}

func (s *Service) answerEndedJobs(ctx context.Context, req peercall.JobsRequest, r node.Replica) (a peercall.ResultAnswer, _ error) {
	p, err := s.Open(ctx, share.Key(req.Key), r)
	if p == nil {
		return a, cmp.Or[error](err, lease.ErrNoQueue)
	}
	a.Result, err = p.Ended(ctx, req.Offsets)
	return a, err
}
