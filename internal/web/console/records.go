package console

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/text/payload"
)

var recordsRoutes = []route{
	{"GET /topic/records", (*request).recordsPage},
	{"GET /topic/records/live", (*request).recordsLive},
	{"GET /topic/records/download", (*request).recordsDownload},
}

// recordsLiveWithin is how long one refresh of the live end may search.
const recordsLiveWithin = 100 * time.Millisecond

// recordsView is the search form of a topic, and what it has found.
type recordsView struct {
	Head                                 *topicHead
	Query, From, Partition, Offset, Time string
	Uncommitted                          bool
	Error                                string // what is wrong with the search
	Found                                *recordsFound
	Live, Download                       string // addresses
}

// recordsFound is one page of records.
type recordsFound struct {
	*jobs.ScanPage
	Rows           []recordRow
	Filtered, Live bool
	Searched, All  int64
	// The addresses of the pages beside it, of the rest of a search whose time ran out, and of this page
	// without refresh. Each is empty if there is none.
	OlderURL, NewerURL, ContinueURL, PauseURL string
}

type recordRow struct {
	recordPlace
	Time       time.Time
	Key, Value string
	Size       int
}

// recordPosition reads where in a log something begins: the parameter from, with offset or time.
func (r *request) recordPosition() (admin.Position, error) {
	switch r.get("from") {
	case "", "newest", "live":
		return admin.Position{Kind: admin.AtEnd}, nil
	case "oldest":
		return admin.Position{Kind: admin.AtBeginning}, nil
	case "offset":
		offset, err := r.number("offset", -1)
		if err == nil && offset < 0 {
			err = invalid("enter an offset of 0 or more")
		}
		return admin.Position{Kind: admin.AtOffset, N: offset}, err
	case "time":
		t, err := r.time("time")
		if err == nil && t.IsZero() {
			err = invalid("enter a time, such as 2026-01-31 12:00 or -1h")
		}
		return admin.Position{Kind: admin.AtTime, N: max(t.UnixMilli(), 0)}, err
	}
	return admin.Position{}, invalid("from must be newest, oldest, offset, time or live")
}

// recordScan reads the search form.
func (r *request) recordScan() (scan jobs.Scan, err error) {
	scan.Topic, scan.Uncommitted = r.get("name"), r.get("uncommitted") != ""
	if scan.From, err = r.recordPosition(); err != nil {
		return scan, err
	}
	partition, err := r.recordPartition()
	if err != nil {
		return scan, err
	}
	if partition >= 0 {
		scan.Partitions = []int32{partition}
	}
	filter, filterErr := jobs.ParseFilter(r.get("q"))
	cursor, cursorErr := jobs.ParseCursor(cmp.Or(r.get("before"), r.get("after")))
	since, sinceErr := jobs.ParseCursor(r.get("since"))
	if err := cmp.Or(filterErr, cursorErr, sinceErr); err != nil {
		return scan, invalid("%v", err)
	}
	scan.Match = func(record *kgo.Record) bool { return filter.Match(r.ctx, record, "") }
	scan.Cursor, scan.Since = cursor, since
	scan.Backward = r.get("before") != "" || cursor == nil && scan.From.Kind == admin.AtEnd
	return scan, nil
}

// recordsURL returns the address of a route with the same search. more are further parameters.
func (r *request) recordsURL(path string, more ...any) string {
	var pairs []any
	for _, name := range []string{"name", "q", "from", "offset", "time", "partition", "uncommitted"} {
		pairs = append(pairs, name, r.get(name))
	}
	return r.url(path, append(pairs, more...)...)
}

func (r *request) findRecords(scan jobs.Scan) (*recordsFound, error) {
	p, err := jobs.ScanRecords(r.ctx, r.admin.Cluster(), scan)
	if err != nil {
		return nil, err
	}
	f := &recordsFound{ScanPage: p, Filtered: r.get("q") != "", Live: r.get("from") == "live", All: p.Before + p.Scanned + p.After}
	for _, record := range p.Records {
		row := recordRow{recordPlace: recordPlace{record.Topic, record.Partition, record.Offset}, Time: record.Timestamp, Size: len(record.Value)}
		row.Key, row.Value = payload.Line(record.Key, 60), payload.Line(record.Value, 200)
		f.Rows = append(f.Rows, row)
	}
	newestFirst := scan.From.Kind == admin.AtEnd
	if scan.Backward != newestFirst { // all pages of a search have the same order
		slices.Reverse(f.Rows)
	}
	if f.Live {
		f.PauseURL = r.recordsURL("/topic/records", "from", "", "before", p.Newer)
		return f, nil
	}
	if p.Before > 0 {
		f.OlderURL = r.recordsURL("/topic/records", "before", p.Older)
	}
	if p.After > 0 {
		f.NewerURL = r.recordsURL("/topic/records", "after", p.Newer)
	}
	next := f.NewerURL
	if f.Searched = p.Before + p.Scanned; scan.Backward {
		f.Searched, next = p.Scanned+p.After, f.OlderURL
	}
	if p.Stopped {
		f.ContinueURL = next
	}
	return f, nil
}

func (r *request) recordsPage() error {
	v := recordsView{
		Head: r.topicHead("Records"), Query: r.get("q"), From: r.get("from"), Partition: r.get("partition"),
		Offset: r.get("offset"), Time: r.get("time"), Uncommitted: r.get("uncommitted") != "",
	}
	p := page{Template: "records", Title: "Records · " + v.Head.Name, Section: "topics"}
	scan, err := r.recordScan()
	if err != nil { // the form stays, so that it can be corrected
		v.Error, p.status = errorText(err), http.StatusBadRequest
		return r.page(p, v)
	}
	if v.Found, err = r.findRecords(scan); err != nil {
		return err
	}
	v.Download = r.recordsURL("/topic/records/download")
	if v.Found.Live { // no refresh searches what is older than this page
		v.Live = r.recordsURL("/topic/records/live", "since", v.Found.Older)
	}
	return r.page(p, v)
}

func (r *request) recordsLive() error {
	scan, err := r.recordScan()
	if err != nil {
		return err
	}
	scan.Within = recordsLiveWithin
	found, err := r.findRecords(scan)
	if err != nil {
		return err
	}
	return r.part("records-found", found)
}

// recordsDownload answers with all records that match, oldest first: so they keep their order if they
// are published again.
func (r *request) recordsDownload() error {
	scan, err := r.recordScan()
	if err != nil {
		return err
	}
	if scan.Backward = false; scan.From.Kind == admin.AtEnd {
		scan.From.Kind = admin.AtBeginning
	}
	// A missing right must show before the file begins.
	first := scan
	first.Match, first.Most = nil, 1
	if _, err := jobs.ScanRecords(r.ctx, r.admin.Cluster(), first); err != nil {
		return err
	}
	write, err := r.recordLines(scan.Topic + ".jsonl")
	if err != nil {
		return err
	}
	return jobs.EachRecord(r.ctx, r.admin.Cluster(), scan, write)
}

// recordLines begins a download, and returns a function that adds a record to it as a line of JSON.
func (r *request) recordLines(name string) (func(*kgo.Record) error, error) {
	if err := r.download(name, "application/x-ndjson"); err != nil {
		return nil, err
	}
	out := json.NewEncoder(r.w)
	out.SetEscapeHTML(false)
	return func(record *kgo.Record) error { return out.Encode(admin.RecordOf(record)) }, nil
}
