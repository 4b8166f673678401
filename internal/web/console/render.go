package console

import (
	"bytes"
	"cmp"
	"embed"
	"html/template"
	"io"
	"mime"
	"net/http"
	"net/url"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/fanfold/fanfold/internal/admin/inprocess"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

//go:embed templates
var templateFiles embed.FS

func (c *Console) parseTemplates() *template.Template {
	return template.Must(template.New("").Funcs(c.funcs()).ParseFS(templateFiles, "templates/*.html"))
}

// page says how a whole page is shown.
type page struct {
	Template, Title string
	Section         string // the entry of the navigation that it belongs to
	Live            bool   // the browser refreshes it
	status          int    // 0: OK
}

// layout is what surrounds a page.
type layout struct {
	page
	Content  template.HTML
	Hold     string      // what a restored cluster does not do yet
	Tasks    []taskState // those of the user that still run
	User     string      // empty: nobody has logged in
	SignOut  bool
	SignIn   string // the address at which the anonymous user can sign in, if there is one
	Sections []tab
	Node     int32
	Version  string
}

// tab is a link in a row of links.
type tab struct {
	Label, URL, Count string
	Current           bool
}

// page answers with a whole page. A refresh gets only its content.
func (r *request) page(p page, data any) error {
	var content bytes.Buffer
	if err := r.console.templates().ExecuteTemplate(&content, p.Template, data); err != nil {
		return &bug{err}
	}
	l := layout{page: p, Node: r.console.cfg.NodeID, Version: r.console.cfg.Version, SignOut: r.signedIn}
	l.Content = template.HTML(content.String()) //nolint:gosec // a template has written it
	l.Hold = r.queues.Definitions().Hold().Text()
	l.Tasks = r.askTasks(tasksCall{}, noticesWithin)
	if r.fromScript() {
		return r.render(p.status, "main", l)
	}
	if r.caller.Principal != principal.Anonymous {
		l.User = r.caller.Principal.Name
	} else if passwords, tokens := r.queues.Logins(); passwords || tokens {
		l.SignIn = r.url("/signin", "next", r.here())
	}
	if p.Template != "signin" {
		for _, label := range []string{"Overview", "Queues", "Schedules", "Topics", "Groups", "Security"} {
			name := strings.ToLower(label)
			l.Sections = append(l.Sections, tab{Label: label, URL: r.url("/" + strings.TrimPrefix(name, "overview")), Current: name == p.Section})
		}
	}
	return r.render(p.status, "layout", l)
}

// part answers with a piece of HTML.
func (r *request) part(name string, data any) error { return r.render(http.StatusOK, name, data) }

func (r *request) render(status int, name string, data any) error {
	var b bytes.Buffer
	if err := r.console.templates().ExecuteTemplate(&b, name, data); err != nil {
		return &bug{err}
	}
	r.send(cmp.Or(status, http.StatusOK), "text/html", strings.ToValidUTF8(b.String(), "\uFFFD"))
	return nil
}

func (r *request) send(status int, contentType, body string) {
	r.w.Header().Set("Content-Type", contentType+"; charset=utf-8")
	r.w.WriteHeader(status)
	_, _ = io.WriteString(r.w, body) // it does not matter if the browser has left
}

// confirmation is the question before an action. It names the thing, and how much is affected.
type confirmation struct {
	Title, Text, Button string
	Action              string     // the address for the POST
	Fields              url.Values // are sent with it
	Danger              bool       // it cannot be undone
}

func (r *request) confirm(c confirmation) error { return r.part("confirmation", c) }

// done answers an action with a message. The browser goes to next, or refreshes its page if that is empty.
func (r *request) done(message, next string) error {
	r.w.Header().Set("Fanfold-Done", cmp.Or(next, "here"))
	r.send(http.StatusOK, "text/plain", message)
	return nil
}

// download makes the answer a file, and gives the request more time. It gives up the request's turn, so
// that slow downloads hold up no page.
func (r *request) download(name, contentType string) error {
	select {
	case r.console.downloads <- struct{}{}:
		<-r.turn
		r.turn = r.console.downloads
	default:
		return &queueapi.Error{Kind: queueapi.Throttled, Text: "too many downloads are running on this node; try again when one has finished"}
	}
	r.downloading = true
	r.limit(downloadWithin)
	_ = http.NewResponseController(r.w).SetWriteDeadline(time.Now().Add(downloadWithin)) // without it, the port's limit holds
	r.w.Header().Set("Content-Type", contentType)
	r.w.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": name}))
	return nil
}

// bug is an error of a template.
type bug struct{ error }

// failures has the status and the heading for each kind of error.
var failures = map[queueapi.Kind]struct {
	status int
	title  string
}{
	queueapi.Invalid:         {http.StatusBadRequest, "Invalid request"},
	queueapi.Unauthenticated: {http.StatusUnauthorized, "Sign in"},
	queueapi.Denied:          {http.StatusForbidden, "Permission denied"},
	queueapi.NotFound:        {http.StatusNotFound, "Not found"},
	queueapi.TooLarge:        {http.StatusRequestEntityTooLarge, "Request too large"},
	queueapi.Throttled:       {http.StatusTooManyRequests, "Too many requests"},
	queueapi.Unavailable:     {http.StatusServiceUnavailable, "The cluster is not responding"},
}

// fail answers with an error: as text for the script, or as a page.
func (r *request) fail(err error) {
	if r.downloading {
		panic(http.ErrAbortHandler) // the browser must not take a part of a file for the whole
	}
	e := inprocess.ErrorOf(err, queueapi.Conflict)
	failure, known := failures[e.Kind]
	if _, ours := err.(*bug); ours { //nolint:errorlint // it is never wrapped
		r.console.cfg.Logger.Error("a page of the console cannot be shown", "path", r.http.URL.Path, "cause", err)
		failure.status, failure.title = http.StatusInternalServerError, "Internal error"
	} else if !known {
		failure.status, failure.title = http.StatusConflict, "This cannot be done"
	}
	switch {
	case r.fromScript() || r.http.Method != http.MethodGet:
	case e.Kind == queueapi.Unauthenticated:
		http.Redirect(r.w, r.http, r.url("/signin", "next", r.here()), http.StatusSeeOther)
		return
	default:
		p := page{Template: "error", Title: failure.title, status: failure.status, Live: e.Kind == queueapi.Unavailable}
		if r.page(p, map[string]string{"Title": failure.title, "Text": sentence(e.Text)}) == nil {
			return
		}
	}
	r.w.Header().Set("Fanfold-Error", string(e.Kind)) // the text is not that of a proxy
	r.send(failure.status, "text/plain", sentence(e.Text))
}

// sentence returns a text with a capital letter and a full stop.
func sentence(text string) string {
	if text == "" {
		return ""
	}
	first, size := utf8.DecodeRuneInString(text)
	// A first word such as retention.ms is a name.
	if word, _, _ := strings.Cut(text, " "); !strings.ContainsAny(word, ".-_=") {
		text = string(unicode.ToUpper(first)) + text[size:]
	}
	if strings.HasSuffix(text, "?") {
		return text
	}
	return strings.TrimSuffix(text, ".") + "."
}

// errorText returns an error as a sentence for a page.
func errorText(err error) string { return sentence(inprocess.ErrorOf(err, queueapi.Conflict).Text) }
