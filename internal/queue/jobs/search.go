package jobs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// searchTimeout is how long one page searches.
const searchTimeout = 2 * time.Second

// maxFoundBytes is the size at which a page of search results ends early.
const maxFoundBytes = 8 << 20

// A Search makes one page of a search through the jobs of a queue in all states. It reads the dead letters, and then
// the queue's topic from the newest record on.
type Search struct {
	ask    queuewire.FindJobs
	filter *Filter
	at     searchCursor

	n        Node
	log      *Log
	deadline time.Time

	page  queuewire.FoundJobs
	bytes int
}

// searchCursor is the position at which a search continues. Its text form looks like 120-0-15.20.7.
type searchCursor struct {
	searched int64
	// part is the index of the topic being searched. The dead-letter topics come first, and the queue's topic last.
	part    int
	offsets Cursor
}

func (c searchCursor) String() string { return fmt.Sprintf("%d-%d-%s", c.searched, c.part, c.offsets) }

func parseSearchCursor(text string) (c searchCursor, _ error) {
	if text == "" {
		return c, nil
	}
	if parts := strings.Split(text, "-"); len(parts) == 3 {
		searched, searchedErr := strconv.ParseUint(parts[0], 10, 62)
		part, partErr := strconv.ParseUint(parts[1], 10, 16)
		offsets, err := ParseCursor(parts[2])
		if cmp.Or(searchedErr, partErr, err) == nil {
			return searchCursor{int64(searched), int(part), offsets}, nil
		}
	}
	return c, invalid("a search cannot continue after %.50q; use the cursor from its previous page", text)
}

// NewSearch checks what a search asks for.
func NewSearch(ask queuewire.FindJobs) (f *Search, err error) {
	if ask.Most = cmp.Or(ask.Most, queuewire.MaxFound); ask.Most < 1 || ask.Most > queuewire.MaxFound {
		return nil, invalid("a page has 1 to %d jobs, not %d", queuewire.MaxFound, ask.Most)
	}
	for _, state := range ask.States {
		if !slices.Contains(queuewire.JobStates(), state) {
			return nil, invalid("the state of a job is one of %s, not %.50q", strings.Join(queuewire.JobStates(), ", "), state)
		}
	}
	f = &Search{ask: ask, page: queuewire.FoundJobs{Jobs: []queuewire.Job{}}}
	if f.filter, err = ParseFilter(ask.Filter); err != nil {
		return nil, invalid("%v", err)
	}
	f.at, err = parseSearchCursor(ask.After)
	return f, err
}

// Run returns the page. log is the queue's topic, and needs no partitions.
func (f *Search) Run(ctx context.Context, n Node, log *Log) (*queuewire.FoundJobs, error) {
	f.n = n
	f.log = log
	f.deadline = time.Now().Add(searchTimeout)
	wanted := Selection{States: f.ask.States}
	var dead []string
	if wanted.wants(queuewire.Dead) {
		var err error
		if dead, err = deadTopics(ctx, n, f.ask.Queue); err != nil {
			f.note("Dead jobs may be left out: " + err.Error() + ".")
		}
	}
	parts := len(dead) + 1
	isAlive := func(state string) bool { return state != queuewire.Dead.String() }
	if len(f.ask.States) > 0 && !slices.ContainsFunc(f.ask.States, isAlive) {
		parts--
	}
	for first := true; f.at.part < parts && (first || f.canAddMore()); first = false {
		var err error
		if f.at.part < len(dead) {
			err = f.searchDead(ctx, dead[f.at.part])
		} else {
			err = f.searchTopic(ctx, dead)
		}
		if err != nil {
			return nil, err
		}
	}
	f.page.Searched = f.at.searched
	if f.at.part >= parts {
		return &f.page, nil
	}
	f.page.Next = f.at.String()
	if parts == len(dead) || f.at.part == len(dead) && f.at.offsets != nil {
		return &f.page, nil
	}
	log, err := LogOf(ctx, n, f.ask.Topic, Want{Offsets: true}) // the search has not begun with the topic
	if err != nil {
		return nil, err
	}
	for _, p := range log.Partitions {
		f.page.Left += p.End - p.Start
	}
	return &f.page, nil
}

func (f *Search) canAddMore() bool {
	return len(f.page.Jobs) < f.ask.Most && f.bytes < maxFoundBytes && time.Now().Before(f.deadline)
}

// query returns what the next part of the page asks for.
func (f *Search) query() Query {
	q := Query{Cursor: f.at.offsets, Most: f.ask.Most - len(f.page.Jobs), Within: max(time.Until(f.deadline), time.Millisecond), Partial: true}
	q.Selection = Selection{Queue: f.ask.Queue, Key: f.ask.Key, Filter: f.filter}
	q.Match = func(j *Job) bool {
		return f.ask.ID == "" || j.hasID(f.ask.ID, f.log.publishedTo(j.Name.Partition, j.Name.Offset))
	}
	return q
}

// advance moves the cursor behind a page, or to the next part if nothing is left or can be read.
func (f *Search) advance(found *Page, next Cursor, left int64) {
	for _, problem := range found.Problems {
		f.note("Not searched: " + problem.Error() + ".")
	}
	if found.Shortened {
		f.note(ShortenedNote)
	}
	if left == 0 || slices.Equal(next, f.at.offsets) {
		f.at.part++
		next, left = nil, 0
	}
	f.at.searched += found.Scanned
	f.at.offsets = next
	f.page.Left = left
}

func (f *Search) note(text string) {
	if !slices.Contains(f.page.Notes, text) {
		f.page.Notes = append(f.page.Notes, text)
	}
}

func (f *Search) add(j *Job) {
	f.page.Jobs = append(f.page.Jobs, j.Told())
	f.bytes += len(j.Record.Key) + len(j.Record.Value)
}

func (f *Search) searchDead(ctx context.Context, topic string) error {
	q := f.query()
	q.Dead, q.In = true, topic
	found, err := Find(ctx, f.n, q)
	if IsDenied(err) {
		found = &Page{ScanPage: ScanPage{Problems: []error{err}}}
	} else if err != nil {
		return err
	}
	for i := range found.Jobs {
		f.add(&found.Jobs[i])
	}
	f.advance(found, found.Newer, found.After)
	return nil
}

// searchTopic searches the queue's own topic. dead lists the dead-letter topics that the earlier parts were for.
func (f *Search) searchTopic(ctx context.Context, dead []string) error {
	q := f.query()
	q.Order, q.States = Newest, f.ask.States
	found, err := Find(ctx, f.n, q)
	if err != nil {
		return err
	}
	var finished []*Job
	for i := range found.Jobs {
		if j := &found.Jobs[i]; j.State == queuewire.Finished {
			finished = append(finished, j)
		}
	}
	if len(finished) > 0 {
		resolveDeadOrFinished(ctx, f.n.ForDeadLetters(), f.ask.Queue, toSearch, finished...)
	}
	for i := range found.Jobs {
		j := &found.Jobs[i]
		if j.Unsure != nil {
			f.note("Some finished jobs may be dead: " + j.Unsure.Error() + ".")
			j.Notes = nil
		}
		j.hideUnreadableLetter(f.n)
		foundBefore := j.DeadLetter != nil && slices.Contains(dead, j.DeadLetter.Topic)
		if !foundBefore && (j.State == queuewire.Unknown || q.wantsJob(j.State, j.Retrying)) {
			f.add(j)
		}
	}
	f.advance(found, found.Older, found.Before)
	return nil
}
