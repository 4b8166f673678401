package jobs

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// A Selection is some jobs of a queue. All of its conditions must hold. Its offsets are those of the queue's topic, or
// with Dead those of the dead-letter topic.
type Selection struct {
	Queue Queue
	// States lists the states to select, or is nil for all. The dead state matches only jobs whose dead letter has not
	// been written yet.
	States []string
	// Dead selects the jobs of the dead letters in the topic In. That may be empty unless AMQP routes them.
	Dead bool
	In   string

	// Key selects the jobs with this key. If it is nil, any key matches.
	Key []byte
	// Reason selects the jobs whose last error contains this text, ignoring case.
	Reason string
	// Filter is an optional search filter.
	Filter *Filter
	// Match is an optional predicate that jobs must satisfy.
	Match func(*Job) bool

	// Only restricts the selection to these single offsets, unless it is nil.
	Only []Span
	// Ends holds the first offset to exclude in each partition. If it is nil, the current end offsets are used.
	Ends Cursor
	// TopicID is the id of the topic that the offsets refer to, as returned with an earlier page. If it is empty, they
	// refer to the current topic.
	TopicID string
}

// States returns the names of the states of jobs that are not finished.
func States() []string {
	return slices.DeleteFunc(queuewire.JobStates(), func(state string) bool { return state == queuewire.Finished.String() })
}

func (s *Selection) wants(state queuewire.State) bool {
	return len(s.States) == 0 || slices.Contains(s.States, state.String())
}

// wantsJob is wants for a job that may be retrying.
func (s *Selection) wantsJob(state queuewire.State, retrying bool) bool {
	return s.wants(state) || retrying && slices.Contains(s.States, queuewire.Retrying)
}

// onlyRetrying reports whether the selection has no jobs other than retrying ones.
func (s *Selection) onlyRetrying() bool { return slices.Equal(s.States, []string{queuewire.Retrying}) }

// readsRecords reports whether the records decide which jobs are selected, and not only their states.
func (s *Selection) readsRecords() bool {
	return s.Dead || s.Key != nil || s.Reason != "" || s.Match != nil || s.Filter != nil && len(s.Filter.terms) > 0
}

// matches reports whether a job is selected, apart from its state. unsure means that the job is left out only because of
// its error, of which a part is missing.
func (s *Selection) matches(ctx context.Context, j *Job) (selected, unsure bool) {
	if s.Key != nil && (j.Record.Key == nil || !bytes.Equal(j.Record.Key, s.Key)) {
		return false, false
	}
	failure := j.Failure
	if j.Letter != nil {
		failure = j.Letter.reason
	}
	hasReason := s.Reason == "" || strings.Contains(strings.ToLower(failure+"\n"+j.errorDetail()), strings.ToLower(s.Reason))
	if hasReason && s.passesFilter(ctx, j) {
		return s.Match == nil || s.Match(j), false
	}
	shortened := queuewire.IsShortened(failure) || queuewire.IsShortened(j.detail)
	return false, shortened && (s.Filter == nil || s.Filter.couldMatch(ctx, j.Record, failure))
}

func (s *Selection) passesFilter(ctx context.Context, j *Job) bool {
	if s.Filter == nil || s.Filter.Match(ctx, j.Record, cmp.Or(j.Failure, j.WaitsFor)) {
		return true
	}
	if !s.Filter.readsErrors() {
		return false
	}
	detail := j.errorDetail()
	return detail != "" && s.Filter.Match(ctx, j.Record, detail)
}

// ShortenedNote explains Page.Shortened.
const ShortenedNote = "Some jobs did not match, but only a part of their error is stored. To include them, search for the first words of the error."

// Order is in which order Find returns jobs.
type Order int8

// The orders.
const (
	// Oldest lists unfinished jobs in the order of publication, and dead jobs in the order in which they died.
	Oldest Order = iota
	// Due lists delayed jobs by due time. It ignores all fields of the Selection except Queue.
	Due
	// Newest lists all jobs of the topic, including finished ones, newest first. The Cluster must be a Node.
	Newest
)

// A Query asks for one page of a Selection.
type Query struct {
	Selection
	Order Order

	// Cursor is the position at which to continue, or nil for the first page.
	Cursor Cursor
	// Backward requests the page before the cursor. It applies to Oldest, and requires CountBefore.
	Backward bool
	// CountBefore also counts the jobs before the cursor, for Page.Before. It applies to Oldest.
	CountBefore bool
	// Skip is the number of jobs to skip. Due uses it instead of Cursor.
	Skip int

	// Most is the maximum number of jobs on the page. Zero means 50.
	Most int
	// Bytes limits the size of the page. See Scan.Bytes.
	Bytes int
	// Within limits the time spent on the page. See Scan.Within.
	Within time.Duration
	// Partial reports a leaderless partition in Page.Problems instead of waiting long for it.
	Partial bool

	// maxRuns replaces maxScannedRuns unless it is zero.
	maxRuns int
}

// A Page is what Find has found, and how far it got. Its Records are not set.
type Page struct {
	ScanPage
	Jobs []Job
	// Ends is the value for Selection.Ends that excludes jobs published after this page.
	Ends Cursor

	// Shortened is true if a job was left out that the missing part of its error might have selected.
	Shortened bool

	from Cursor
	// priority is the highest priority among the queue's ready jobs.
	priority uint8
}

// Next returns the cursor of the next page in the order Oldest, or nil after the last one.
func (p *Page) Next() Cursor {
	// The cursor stands still if only offsets are left that retention has removed.
	if p.After == 0 || slices.Equal(p.from, p.Newer) {
		return nil
	}
	return p.Newer
}

// Find returns one page of jobs without locking or consuming them.
func Find(ctx context.Context, c Cluster, q Query) (*Page, error) {
	if q.Most == 0 {
		q.Most = defaultPageSize
	}
	switch q.Order {
	case Due:
		return findDue(ctx, c, &q)
	case Newest:
		return findNewest(ctx, c.(Node), &q)
	default:
		return findOldest(ctx, c, &q)
	}
}

// scan returns the scan that reads the page in a topic.
func (q *Query) scan(topic string) Scan {
	return Scan{Topic: topic, Cursor: q.Cursor, Backward: q.Backward, Uncommitted: true, Most: q.Most, Bytes: q.Bytes, Within: q.Within}
}

// source returns the facts of the queue that has the records. For a dead-letter topic without a queue, they have only the Log.
func (q *Query) source(ctx context.Context, c Cluster) (*Facts, error) {
	want := Want{Details: queuewire.Details{Counts: true, Partial: q.Partial}, Offsets: true}
	if !q.Dead {
		return factsWithTopic(ctx, c, q.Queue, want)
	}
	in := q.In
	if in == "" {
		p, err := deadLetterTargetsOf(ctx, c, q.Queue)
		if err != nil {
			return nil, err
		} else if len(p.topics) == 0 || p.router != "" {
			return nil, noDeadLettersError(q.Queue)
		}
		in = p.topics[0]
	} else if q.Queue != (Queue{}) { // whoever names the topic must still be allowed to describe the queue
		if _, err := c.Facts(ctx, q.Queue, Want{}); err != nil {
			return nil, err
		}
	}
	f, err := factsWithTopic(ctx, c, holderOf(in), want)
	if errors.Is(err, kerr.GroupIDNotFound) {
		return c.Facts(ctx, Queue{Topic: in}, Want{Offsets: true})
	}
	return f, err
}

// Pages calls got for each page of a selection, oldest first. Some pages may be empty. Jobs published during the
// call are excluded.
func Pages(ctx context.Context, c Cluster, s Selection, got func(*Page) error) error {
	for q := (Query{Selection: s, Most: largePage, Partial: true}); ; {
		page, err := Find(ctx, c, q)
		if err != nil {
			return err
		}
		if err := got(page); err != nil {
			return err
		}
		if q.Cursor = page.Next(); q.Cursor == nil || len(page.Problems) > 0 {
			return errors.Join(page.Problems...)
		}
		q.Ends, q.TopicID = page.Ends, page.TopicID
	}
}

// largePage is how many jobs a page has for a caller that wants all.
const largePage = 2000

// ErrTooMany says that Each has reached its deadline.
var ErrTooMany = errors.New("there are too many dead letters to read them all")

// Each calls got for each selected job, until got returns false or the deadline passes. A zero deadline means no limit.
// Jobs are ordered only within a partition. Records are not copied, so retaining a job keeps its whole fetch in memory.
//
// If Dead is set and Queue is not, got receives every unfinished record of the topic s.In, as a job with its Letter.
func Each(ctx context.Context, c Cluster, s Selection, deadline time.Time, got func(*Job) (keepGoing bool)) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	keepGoing, match := true, s.Match
	s.Match = func(j *Job) bool {
		if keepGoing && (match == nil || match(j)) {
			if keepGoing = got(j); !keepGoing {
				cancel()
			}
		}
		return false
	}
	err := Pages(ctx, c, s, func(page *Page) error {
		if !deadline.IsZero() && time.Now().After(deadline) && page.Next() != nil {
			return ErrTooMany
		}
		return nil
	})
	if !keepGoing {
		return nil
	}
	return err
}
