package console

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/admin/inprocess"
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/units"
)

// The limits of a request.
const (
	answerWithin   = 30 * time.Second
	downloadWithin = 10 * time.Minute
	maxBody        = 4 << 20
)

// request is what a handler gets.
type request struct {
	console *Console
	queues  *queueapi.Service
	w       http.ResponseWriter
	http    *http.Request
	ctx     context.Context

	caller   queueapi.Caller
	signedIn bool          // by the form, so that the user can sign out
	admin    *admin.Client // has the caller's rights

	turn        chan struct{} // the console's serving or downloads, in which the request has an entry
	downloading bool
	cleanups    []func()
}

// limit gives the request a context that ends after some time, or when the console closes.
func (r *request) limit(within time.Duration) {
	ctx, cancel := context.WithTimeout(r.http.Context(), within)
	stop := context.AfterFunc(r.console.open, cancel)
	r.ctx, r.cleanups = ctx, append(r.cleanups, cancel, func() { stop() })
}

func (r *request) end() {
	for _, cleanup := range slices.Backward(r.cleanups) {
		cleanup()
	}
}

// asCaller finds out who calls, and runs serve with a client that has the caller's rights.
func (r *request) asCaller(serve func(*request) error) (err error) {
	if err := r.login(); err != nil {
		return err
	}
	gateway.Admitted(r.http)
	var body gateway.Body
	defer body.Release()
	if err := r.readLargeForm(&body); err != nil {
		return err
	}
	select {
	case r.console.serving <- struct{}{}:
		r.turn = r.console.serving
		defer func() { <-r.turn }()
	case <-r.ctx.Done():
		return &queueapi.Error{Kind: queueapi.Unavailable, Text: "this node's console is busy with other requests; try again"}
	}
	if r.admin, err = r.connect(r.ctx); err != nil {
		return err
	}
	defer r.admin.Close()
	if r.http.Method == http.MethodPost {
		defer r.console.kept.Store(nil)
	}
	return serve(r)
}

// connect opens one more client with the caller's rights. It is a records.Connect.
func (r *request) connect(ctx context.Context, opts ...kgo.Opt) (*admin.Client, error) {
	return r.console.cfg.Admin.Connect(ctx, r.caller, opts...)
}

// cluster returns the cluster as package jobs needs it, with the caller's rights, for the time of the request.
func (r *request) cluster() jobs.Node { return r.queues.Cluster(r.ctx, r.caller) }

// formCopies is how many copies of a body the parsing of a form makes.
const formCopies = 3

// readLargeForm reads a form within the node's budget for bodies.
func (r *request) readLargeForm(body *gateway.Body) error {
	err := body.Read(r.queues.Memory.Bodies, r.w, r.http, maxBody)
	if err == nil {
		err = body.Reserve(r.http.Context(), formCopies*int64(len(body.Bytes)))
	}
	switch {
	case errors.Is(err, gateway.ErrTooLarge):
		gateway.Drain(r.http)
		return formTooLarge(maxBody)
	case errors.Is(err, gateway.ErrNoRoom):
		return inprocess.ErrorOf(err, queueapi.Throttled)
	case err != nil:
		return invalid("%v", err)
	}
	r.http.Body = io.NopCloser(bytes.NewReader(body.Bytes))
	return r.readForm(maxBody)
}

func (r *request) readForm(most int64) error {
	r.http.Body = http.MaxBytesReader(r.w, r.http.Body, most)
	err := r.http.ParseForm()
	if err == nil {
		err = r.http.ParseMultipartForm(most) // so nothing goes to a temporary file
	}
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		return formTooLarge(most)
	}
	if err != nil && !errors.Is(err, http.ErrNotMultipart) {
		return invalid("the request cannot be read: %v", err)
	}
	return nil
}

func formTooLarge(most int64) error {
	return &queueapi.Error{Kind: queueapi.TooLarge, Text: "the request is too large: the console accepts at most " + units.FormatBytes(most)}
}

// get returns a parameter of the form or the query.
func (r *request) get(name string) string { return r.http.Form.Get(name) }

// all returns all values of a parameter.
func (r *request) all(name string) []string { return r.http.Form[name] }

// number returns a parameter that is a whole number, or otherwise if it is empty.
func (r *request) number(name string, otherwise int64) (int64, error) {
	text := strings.TrimSpace(r.get(name))
	if text == "" {
		return otherwise, nil
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return 0, invalid("%s must be a whole number, not %q", name, text)
	}
	return n, nil
}

// time returns a parameter that is a point in time, or zero if it is empty.
func (r *request) time(name string) (time.Time, error) {
	if strings.TrimSpace(r.get(name)) == "" {
		return time.Time{}, nil
	}
	t, err := units.ParseTime(r.get(name), r.queues.Now().In(r.zone()))
	if err != nil {
		return t, invalid("%v", err)
	}
	return t, nil
}

// zone returns the zone that the user has chosen. The cookie has its name, and its offset in minutes for
// machines that have no database of zones.
func (r *request) zone() *time.Location {
	cookie, err := r.http.Cookie("fanfold-zone")
	if err != nil {
		return time.UTC
	}
	name, offset, _ := strings.Cut(cookie.Value, "|")
	if zone, err := time.LoadLocation(name); err == nil {
		return zone
	}
	minutes, _ := strconv.ParseInt(offset, 10, 16) // 0 is UTC
	return time.FixedZone("", int(minutes)*60)
}

// may reports whether the caller has a right. It is for hiding buttons.
func (r *request) may(op queue.Operation, topic, group string) bool {
	return r.queues.May(r.caller, queueapi.Need{Op: op, Queue: queueapi.Queue{Topic: topic, Group: group}})
}

// url returns the address of a route. pairs are names and values for the query. Empty values are left out.
func (r *request) url(path string, pairs ...any) string { return r.console.url(path, pairs...) }

// here returns the address of this request, with other values for some parameters.
func (r *request) here(pairs ...any) string {
	return r.console.cfg.Prefix + r.http.URL.Path + encodeQuery(r.http.URL.Query(), pairs)
}

func (c *Console) url(path string, pairs ...any) string {
	return c.cfg.Prefix + path + encodeQuery(nil, pairs)
}

func encodeQuery(base url.Values, pairs []any) string {
	query := url.Values{}
	maps.Copy(query, base)
	for pair := range slices.Chunk(pairs, 2) {
		name, value := fmt.Sprint(pair[0]), fmt.Sprint(pair[1])
		if query.Del(name); value != "" {
			query.Set(name, value)
		}
	}
	if len(query) == 0 {
		return ""
	}
	return "?" + query.Encode()
}

// fromScript reports whether the page's script sends the request, and wants no layout.
func (r *request) fromScript() bool { return r.http.Header.Get("HX-Request") != "" }

func invalid(format string, args ...any) error {
	return &queueapi.Error{Kind: queueapi.Invalid, Text: fmt.Sprintf(format, args...)}
}

func notFound(format string, args ...any) error {
	return &queueapi.Error{Kind: queueapi.NotFound, Text: fmt.Sprintf(format, args...)}
}
