package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/queuewire"
	"github.com/fanfold/fanfold/internal/units"
)

// Redrive says which dead letters go back to their queue, and how fast.
type Redrive struct {
	Queue  Queue
	Reason string // letters whose reason holds this text
	Key    *string
	Most   int     // letters
	Rate   float64 // letters a second; 0: as fast as it goes
	DryRun bool
	// Republish publishes the copies of records that the topic does not have any more. All groups
	// of the topic get them.
	Republish bool
	// done is told after each step.
	Done func(redriven int)
}

// RedrivenQueue is what `queue redrive` tells.
type RedrivenQueue struct {
	Topic     string `json:"topic"`
	Group     string `json:"group"`
	DeadTopic string `json:"dead_letter_topic"`
	Result    string `json:"result"`   // redriven, or would be redriven
	Jobs      int    `json:"jobs"`     // that were, or would be
	Gone      int    `json:"gone"`     // whose records the topic does not have any more: their letters stay
	Complete  bool   `json:"complete"` // false: there may be more
}

const (
	// lettersAtOnce is how many letters are read at a time.
	lettersAtOnce = 1000
	// redriveStep is how many go back with one request.
	redriveStep = 100
	// redriveHold is how long jobs are held back until their letters are finished with.
	redriveHold = 10 * time.Minute
)

// Run gives the records of a queue's dead letters back to its group. Other groups of the topic do
// not get them again. The comment of bringBack says what is left after a crash.
func (r *Redrive) Run(ctx context.Context, c *Client) (*RedrivenQueue, error) {
	configs, err := groupConfigs(ctx, c, r.Queue.Group)
	if err != nil {
		return nil, err
	}
	result := &RedrivenQueue{Topic: r.Queue.Topic, Group: r.Queue.Group, DeadTopic: configs[r.Queue.Group].value(configDeadTopic), Result: "redriven"}
	if result.DeadTopic == "" {
		return nil, fmt.Errorf("%s keeps no dead letters", r.Queue)
	}
	letters := Queue{result.DeadTopic, result.DeadTopic}
	if _, err := FindQueue(ctx, c, letters); errors.Is(err, kerr.GroupAuthorizationFailed) || errors.Is(err, kerr.TopicAuthorizationFailed) {
		return nil, err
	} else if err != nil {
		return nil, fmt.Errorf("it is not known which dead letters in %s are new; have that noted from now on with: fanfold queue create %s", result.DeadTopic, r.Queue.Args())
	}
	seen := map[recordPlace]bool{} // whatever becomes of a letter, it goes back once
	for !result.Complete && (r.Most == 0 || result.Jobs < r.Most) {
		most := lettersAtOnce
		if r.Most > 0 {
			most = min(most, r.Most-result.Jobs)
		}
		found, err := readLetters(ctx, c, r.Queue, most, func(l *letter) bool { return r.wants(l) && !seen[l.place()] })
		if err != nil {
			return result, err
		}
		result.Complete = len(found) < most
		found = found[:min(len(found), most)]
		if r.DryRun {
			result.Result, result.Jobs = "would be redriven", len(found)
			return result, nil
		}
		for step := range slices.Chunk(found, r.step()) {
			began := time.Now()
			back, gone, err := r.bringBack(ctx, c, letters, step)
			result.Jobs, result.Gone = result.Jobs+back, result.Gone+gone
			if err != nil {
				return result, err
			}
			for i := range step {
				seen[step[i].place()] = true
			}
			r.Done(result.Jobs)
			if err := r.wait(ctx, began, len(step)); err != nil {
				return result, err
			}
		}
	}
	return result, nil
}

// recordPlace is where a letter is.
type recordPlace struct {
	partition int32
	offset    int64
}

func (l *letter) place() recordPlace { return recordPlace{l.record.Partition, l.record.Offset} }

// wants tells whether a letter goes back. One that somebody works on is theirs.
func (r *Redrive) wants(l *letter) bool {
	return l.state != queuewire.Locked && strings.Contains(strings.ToLower(l.reason), strings.ToLower(r.Reason)) && (r.Key == nil || l.record.Key != nil && string(l.record.Key) == *r.Key)
}

// step is how many letters go back at a time, so that a second has several steps.
func (r *Redrive) step() int {
	if r.Rate == 0 {
		return redriveStep
	}
	return min(max(int(r.Rate/5), 1), redriveStep)
}

// wait keeps the rate.
func (r *Redrive) wait(ctx context.Context, began time.Time, letters int) error {
	if r.Rate == 0 {
		return ctx.Err()
	}
	timer := time.NewTimer(time.Until(began.Add(time.Duration(float64(letters) / r.Rate * float64(time.Second)))))
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ErrInterrupted
	}
}

// bringBack brings the records of letters back to their queue in three steps, each of which
// is stored:
//
//  1. the records are in the queue again, but held back for redriveHold;
//  2. the letters are finished with;
//  3. the records are ready.
//
// After a crash the next redrive finds the letters with which nobody has finished, and does
// the steps again. No worker had their records in the meantime, so none is done twice, if
// that is within redriveHold. Without another redrive the records are ready after that time.
//
// Letters whose records the topic does not have any more stay. A step is not interrupted.
func (r *Redrive) bringBack(ctx context.Context, c *Client, letters Queue, step []letter) (back, gone int, err error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 3*c.Timeout())
	defer cancel()
	spans := make([]OffsetSpan, len(step))
	for i, l := range step {
		spans[i] = OffsetSpan{l.partition, l.offset, l.offset}
	}
	failures, err := SteerQueue(ctx, c, r.Queue, spans, func(partition *kmsg.Tags, last int64) {
		queuewire.BringBackLater(partition, last, redriveHold)
	})
	if err != nil {
		return 0, 0, err
	}
	failed, outOfRange := map[OffsetSpan]bool{}, map[OffsetSpan]bool{}
	for _, f := range failures {
		var span *spanError
		if errors.As(f, &span) {
			failed[span.span], outOfRange[span.span] = true, errors.Is(f, kerr.OffsetOutOfRange)
		}
		if errors.Is(f, kerr.OffsetOutOfRange) {
			gone++
		} else {
			err = cmp.Or(err, f)
		}
	}
	var lost []letter
	var finished, ready []OffsetSpan
	for i, l := range step {
		if !failed[spans[i]] {
			finished = append(finished, OffsetSpan{l.record.Partition, l.record.Offset, l.record.Offset})
			ready = append(ready, spans[i])
		} else if outOfRange[spans[i]] {
			lost = append(lost, l)
		}
	}
	if r.Republish && len(lost) > 0 {
		n, failed := republish(ctx, c, letters, lost)
		back, gone, err = n, gone-n, cmp.Or(err, failed)
	}
	if len(finished) == 0 {
		return back, gone, err
	}
	if failures, steerErr := SteerQueue(ctx, c, letters, finished, queuewire.GiveUp); steerErr != nil || len(failures) > 0 {
		return back, gone, fmt.Errorf("%s held back for %s, because it is not known whether their letters are finished with; run this again before: %w",
			units.Plural(int64(len(ready)), "job"), units.FormatMillis(redriveHold.Milliseconds()), cmp.Or(steerErr, errors.Join(failures...)))
	}
	failures, steerErr := SteerQueue(ctx, c, r.Queue, ready, queuewire.BringBack)
	return back + len(ready), gone, cmp.Or(err, steerErr, errors.Join(failures...))
}

// republish publishes records anew that only their letters have, and then finishes with these
// letters. If the program is killed between, the next redrive publishes the records again.
func republish(ctx context.Context, c *Client, letters Queue, lost []letter) (published int, err error) {
	var records []*kgo.Record
	spans := map[*kgo.Record]OffsetSpan{}
	for i := range lost {
		if r := lost[i].copied(); r != nil {
			records = append(records, r)
			spans[r] = OffsetSpan{lost[i].record.Partition, lost[i].record.Offset, lost[i].record.Offset}
		}
	}
	if len(records) == 0 {
		return 0, nil
	}
	var finished []OffsetSpan
	for _, p := range c.ProduceSync(ctx, records...) {
		if p.Err != nil {
			err = cmp.Or(err, Denied(p.Err, "write topic "+p.Record.Topic), c.Explain(ctx, "publish jobs anew", p.Err))
			continue
		}
		finished = append(finished, spans[p.Record])
	}
	if len(finished) == 0 {
		return 0, err
	}
	failures, failed := SteerQueue(ctx, c, letters, finished, queuewire.GiveUp)
	return len(finished), cmp.Or(err, failed, errors.Join(failures...))
}

// copied returns the record that a letter is a copy of, without the letter's own headers and
// without a delay, which is over. It is nil if the letter has no copy.
func (l *letter) copied() *kgo.Record {
	r := &kgo.Record{Topic: l.topic, Key: l.record.Key, Value: l.record.Value}
	for _, h := range l.record.Headers {
		if !isLetterHeader(h.Key) && !strings.HasPrefix(h.Key, "fanfold.deliver.") {
			r.Headers = append(r.Headers, h)
		}
	}
	if r.Key == nil && r.Value == nil {
		return nil
	}
	return r
}
