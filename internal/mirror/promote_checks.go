package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/wait"
)

// copyStallTimeout is how long a promotion waits for a copy that makes no progress.
const copyStallTimeout = 5 * time.Second

// checksInParallel is how many partitions or topics are checked at a time.
const checksInParallel = 16

// checkSource returns an error if promoting the topics would lose data. With Force it adds a note instead. It also
// copies the latest configs and offsets.
func (p *promotion) checkSource(ctx context.Context) error {
	if !p.Force {
		return p.runChecks(ctx)
	}
	// A source that has lost its majority accepts requests, and lets each of them time out.
	timeout := p.source.Timeout() / 3
	limit := units.FormatMillis(timeout.Milliseconds())
	p.cfg.Note("checking the source for up to %s", limit)
	checking, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	err := p.runChecks(checking)
	if ctx.Err() != nil {
		return admin.ErrInterrupted
	}
	if err != nil && checking.Err() != nil {
		p.timedOut = true
		p.cfg.Note("the source is too slow, so the promotion continues with what has been copied")
		err = fmt.Errorf("the checks of the source did not finish within %s", limit)
	}
	return p.failUnlessForced(p.names, err)
}

// runChecks makes all requests to the source that precede the promotion. It returns an error if ctx ends first.
func (p *promotion) runChecks(ctx context.Context) error {
	if err := cmp.Or(p.source.refresh(ctx), ctx.Err()); err != nil {
		return p.failUnlessForced(p.names, err)
	}
	if err := cmp.Or(p.follow(ctx, p.DryRun), ctx.Err()); err != nil {
		return err
	}
	f := p.topics.Load()
	err := p.each(p.names, func(name string) error {
		switch state := f.mirrors[name]; {
		case state == nil:
			return errors.New("it is a copy of a topic in another cluster than --from")
		case state.Failure != nil:
			return state.Failure
		}
		return nil
	})
	if err != nil {
		return err
	}
	linked := slices.DeleteFunc(f.linked(), func(name string) bool { return !slices.Contains(p.names, name) })
	if err := p.awaitPushes(ctx, linked); err != nil {
		return err
	}
	if err := p.awaitComplete(ctx, linked); err != nil {
		return err
	}
	p.cfg.Note("comparing %s with the source", units.Plural(int64(len(linked)), "topic"))
	if err := p.verify(ctx, linked); err != nil {
		return err
	}
	p.cfg.Note("reading the latest offsets, job states and definitions")
	p.syncReaders(ctx, p.DryRun)
	if ctx.Err() != nil {
		p.groups.Store(nil) // the stored reports are more complete than an interrupted round
		return ctx.Err()
	}
	if p.checkRestored(f) == nil {
		p.export, p.exportErr = p.source.export(ctx)
	}
	return p.checkConsumers(ctx, linked)
}

// checkConsumers checks that the groups and queues of the topics can move.
func (p *promotion) checkConsumers(ctx context.Context, names []string) error {
	if err := p.each(names, p.checkReaders); err != nil {
		return err
	}
	errs := wait.Each(names, checksInParallel, func(name string) error { return p.checkWorkers(ctx, name) })
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return p.each(names, func(name string) error { return errs[slices.Index(names, name)] })
}

// each runs a check on each topic, and returns the first failure that aborts the promotion.
func (p *promotion) each(names []string, check func(topic string) error) error {
	for _, name := range names {
		if err := p.failUnlessForced([]string{name}, check(name)); err != nil {
			return err
		}
	}
	return nil
}

// failUnlessForced turns a failed check into an error that aborts the promotion. With Force it adds a note to the topics
// instead. err may be nil.
func (p *promotion) failUnlessForced(names []string, err error) error {
	if err == nil {
		return nil
	}
	if !p.Force {
		return fmt.Errorf("%s: %w; nothing is promoted", SomeOf(names), err)
	}
	for _, name := range names {
		p.results[name].Notes = append(p.results[name].Notes, "in spite of this: "+err.Error())
		p.results[name].Overruled = true
	}
	return nil
}

// awaitComplete waits until the source has been quiet for long enough, and the copies have all its records.
func (p *promotion) awaitComplete(ctx context.Context, names []string) error {
	p.sourceEnds = p.source.offsets(ctx, highWatermark, names)
	for _, name := range names {
		p.source.findGaps(ctx, name, p.ends[name].at, p.sourceEnds[name].at)
	}
	if p.Force {
		return ctx.Err()
	}
	p.cfg.Note("waiting %s to see that the source gets no more records", units.FormatMillis(p.Quiet.Milliseconds()))
	began := time.Now()
	movedAt := began
	told := false
	for last := int64(-1); ; {
		now := p.source.offsets(ctx, highWatermark, names)
		if err := cmp.Or(p.each(names, func(name string) error { return p.checkQuiet(name, now[name], began) }), p.readCopies(ctx)); err != nil {
			return err
		}
		var lag, records int64
		for _, name := range names {
			lag += lagOf(now[name].at, p.ends[name].at)
			records += p.source.knownGaps(name).countBetween(p.ends[name].at, now[name].at)
		}
		if lag != last {
			last = lag
			movedAt = time.Now()
		}
		if lag > 0 && !told && time.Since(began) >= p.Quiet {
			told = true
			p.cfg.Note("waiting for the copy, which is %s behind", units.Plural(records, "record"))
		}
		switch {
		case lag == 0 && time.Since(began) >= p.Quiet:
			return nil
		case lag > 0 && (time.Since(movedAt) >= copyStallTimeout || time.Since(began) >= p.Quiet+p.target.Timeout()):
			return p.each(names, func(name string) error { return p.checkLag(ctx, name) })
		case !wait.For(ctx, refreshRetryPause):
			return admin.ErrInterrupted
		}
	}
}

func (p *promotion) checkQuiet(name string, now topicOffsets, since time.Time) error {
	before := p.sourceEnds[name]
	if err := cmp.Or(before.err, now.err); err != nil {
		return err
	}
	if n := lagOf(now.at, before.at); n > 0 {
		return fmt.Errorf("the source got %s within %s: stop its producers first", units.Plural(n, "record"), units.FormatElapsed(time.Since(since)))
	}
	return nil
}

func (p *promotion) checkLag(ctx context.Context, name string) error {
	source := p.sourceEnds[name].at
	if lagOf(source, p.ends[name].at) == 0 {
		return nil
	}
	lag := p.source.knownGaps(name).countBetween(p.ends[name].at, source)
	why := cmp.Or(p.source.blockingTransaction(ctx, name, source, p.ends[name].at), "try again when fanfold mirror status reports that it is in sync")
	return fmt.Errorf("the copy is %s behind; %s", units.Plural(lag, "record"), why)
}

// verify compares the end of each copy with the source. Equal offsets alone may belong to other records.
func (p *promotion) verify(ctx context.Context, names []string) error {
	var partitions []topicPartition
	for _, name := range names {
		for number := range p.ends[name].at {
			partitions = append(partitions, topicPartition{name, int32(number)})
		}
	}
	errs := wait.Each(partitions, checksInParallel, func(at topicPartition) error {
		if source := p.sourceEnds[at.topic]; source.of(int(at.partition)) < 0 && source.err != nil {
			return errors.New("the source has not reported its end offset") // asking again would use up the time of the others
		}
		return p.compare(ctx, p.mirrors[at.topic], at.partition, p.starts[at.topic].at[at.partition], p.ends[at.topic].at[at.partition])
	})
	if ctx.Err() != nil {
		return ctx.Err()
	}
	failures := map[string]error{}
	for i, at := range partitions {
		p.remember(p.mirrors[at.topic], at.partition, errs[i])
		if failures[at.topic] == nil && errs[i] != nil && !errors.Is(errs[i], errNothingToCompare) {
			failures[at.topic] = fmt.Errorf("partition %d: %w", at.partition, errs[i])
		}
	}
	return p.each(names, func(name string) error { return failures[name] })
}

// checkReaders returns an error if the offsets of a topic's groups may not have been copied.
func (p *promotion) checkReaders(name string) error {
	r := p.groups.Load()
	result := p.results[name]
	if len(r.hidden) > 0 {
		result.Notes = append(result.Notes, r.hiddenText())
	}
	for _, g := range r.groups[name] {
		if synced := p.syncer.groups[g.Name]; synced != nil && synced.members && !synced.moved {
			result.Notes = append(result.Notes, fmt.Sprintf("group %s still reads at the source, and gets no new records there; its offsets are copied while the mirror runs", g.Name))
		}
	}
	if i := slices.IndexFunc(r.groups[name], func(g mirrorwire.Group) bool { return g.State == mirrorwire.Failing }); i >= 0 {
		return fmt.Errorf("the offsets of group %s are not copied: %s", r.groups[name][i].Name, r.groups[name][i].Why)
	}
	return cmp.Or(r.failure, r.stateFailures[name])
}

// errOpenRequests means that a queue starts no more push requests, but still has locked jobs or cannot count them.
var errOpenRequests = errors.New("the source may still have open push requests, whose jobs would run in both clusters: " +
	"try again when fanfold queue describe shows no locked jobs there")

// awaitPushes waits for the requests that were open when the source was paused or put on hold. It precedes the other
// checks, because the end of a request changes its job's state, and can write a result or a dead letter.
func (p *promotion) awaitPushes(ctx context.Context, names []string) error {
	if p.Force {
		return nil
	}
	deadline := time.Now().Add(p.source.Timeout())
	for round := 0; ; round++ {
		var busy []string
		for i, err := range wait.Each(names, checksInParallel, func(name string) error { return p.checkWorkers(ctx, name) }) {
			if errors.Is(err, errOpenRequests) { // checkConsumers reports other errors
				busy = append(busy, names[i])
			}
		}
		switch {
		case len(busy) == 0:
			return nil
		case time.Now().After(deadline):
			return p.failUnlessForced(busy, errOpenRequests)
		case round == 0:
			p.cfg.Note("%s: waiting for the source's open push requests", SomeOf(busy))
		}
		if !wait.For(ctx, time.Second) {
			return admin.ErrInterrupted
		}
		names = busy
	}
}

// checkWorkers returns an error if a queue still works at the source.
func (p *promotion) checkWorkers(ctx context.Context, topic string) error {
	if len(p.queuesOf(topic)) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, p.source.Timeout())
	defer cancel()
	queues, err := admin.FindQueues(ctx, p.source.Client, queuewire.List{Topic: topic, Details: queuewire.Details{State: true, Workers: true, Counts: !p.Force}})
	if err != nil {
		return fmt.Errorf("%s: %w", p.source.title, err)
	}
	ofSNS := strings.HasPrefix(topic, catalog.TopicPrefix(catalog.SNSHost)) // its workers are the brokers, which cannot be stopped
	for i := range queues {
		q := &queues[i]
		switch {
		case (ofSNS || q.Push != nil) && (q.Paused || p.source.holdsPushes(ctx)):
			if !p.Force && (q.Locked == nil || *q.Locked > 0) {
				return errOpenRequests
			}
		case ofSNS && p.queuesOf(topic)[0].Unfinished == 0:
		case ofSNS:
			return errors.New("SNS still delivers its messages at the source: wait for that, pause the queue there, or run fanfold cluster hold there")
		case q.Push != nil:
			return errors.New("the source still posts its jobs, which would run in both clusters: pause the queue there first, or run fanfold cluster hold there")
		case q.NumWorkers > 0 || q.State == "Stable":
			return fmt.Errorf("%s still has %s at the source, so jobs would run in both clusters: stop them first. One that uses HTTP or SQS counts for a minute after its last call",
				q.Key(), units.Plural(int64(max(q.NumWorkers, 1)), "worker"))
		}
	}
	return nil
}
