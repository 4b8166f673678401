package httpapi

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/budget"
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/units"
)

// request is one call of the API.
type request struct {
	*api
	w          http.ResponseWriter
	http       *http.Request
	caller     queueapi.Caller
	query      url.Values
	body       []byte
	spec       spec // the body of a queue's PUT
	buffer     gateway.Body
	decoded    queueapi.Room
	room       *budget.Claim // for the answer; nil: it needs none
	repeatable bool          // the call can be made again if its answer has no room
	unsent     bool          // the call is a publish, and no partition has got its messages
	wrong      error         // the first parameter or field that cannot be read
}

func (r *request) parseQuery(known []string) (err error) {
	if r.http.URL.RawQuery == "" {
		return nil
	}
	if r.query, err = url.ParseQuery(r.http.URL.RawQuery); err != nil {
		return refuse(queueapi.Invalid, "the query cannot be read: %v", err)
	}
	for name, values := range r.query {
		switch {
		case !slices.Contains(known, name):
			return refuse(queueapi.Invalid, "there is no parameter %.50q here; there are: %s", name, cmp.Or(strings.Join(known, ", "), "none"))
		case len(values) > 1 && name != "header" && name != "state":
			return refuse(queueapi.Invalid, "the parameter %s is given more than once", name)
		}
	}
	return nil
}

// readBody reads a body of at most so many bytes. With a limit of 0 it accepts only an empty JSON object, which
// many libraries send with each POST.
func (r *request) readBody(limit bodyLimit) error {
	most := limit.bytes
	err := r.buffer.Read(r.queues.Memory.Bodies, r.w, r.http, max(most, int64(len(emptyObject))))
	switch r.body = r.buffer.Bytes; {
	case errors.Is(err, gateway.ErrNoRoom):
		gateway.Drain(r.http)
		return refuse(queueapi.Throttled, "%v", err)
	case errors.Is(err, gateway.ErrTooLarge), err == nil && int64(len(r.body)) > most && string(r.body) != emptyObject:
		r.drainTooLarge(limit)
		return limit.refusal()
	case err != nil:
		return refuse(queueapi.Invalid, "%v", err)
	}
	return nil
}

const emptyObject = "{}"

// decode reads the body as JSON, whatever its Content-Type is. Unknown fields are refused. A field
// that is null counts as left out.
func (r *request) decode(into any) error { return r.decodeOutlined(into, r.body) }

// decodeOutlined is decode for a body that contains users' JSON. outline is the body without that JSON, to which the
// checks of the number of values and of repeated fields do not apply.
func (r *request) decodeOutlined(into any, outline []byte) error {
	if !bytes.HasPrefix(bytes.TrimSpace(r.body), []byte("{")) {
		return refuse(queueapi.Invalid, "the body must be a JSON object; /v1/openapi.json describes it")
	}
	if err := r.roomToDecode(outline); err != nil {
		return err
	}
	d := json.NewDecoder(bytes.NewReader(r.body))
	d.DisallowUnknownFields()
	err := d.Decode(into)
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return refuse(queueapi.Invalid, "%s has a JSON %.50s where %s is expected", cmp.Or(wrong.Field, "the body"), wrong.Value, expected(wrong))
	}
	if err != nil {
		return refuse(queueapi.Invalid, "the body is not the JSON that /v1/openapi.json describes: %.200s", strings.TrimPrefix(err.Error(), "json: "))
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return refuse(queueapi.Invalid, "the body has more than one JSON value")
	}
	if name, ok := repeatedField(outline); ok {
		return refuse(queueapi.Invalid, "an object in the body has the field %.50q twice; give it once", name)
	}
	return nil
}

// repeatedField finds a field that an object of valid JSON has twice. encoding/json would keep only
// the last one, and it ignores letter case.
func repeatedField(text []byte) (name string, ok bool) {
	var objects []map[string]bool
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '{':
			objects = append(objects, map[string]bool{})
		case '}':
			objects = objects[:len(objects)-1]
		case '"':
			from := i + 1
			for i++; text[i] != '"'; i++ {
				if text[i] == '\\' {
					i++
				}
			}
			if !bytes.HasPrefix(bytes.TrimLeft(text[i+1:], " \t\r\n"), []byte(":")) {
				continue
			}
			fields := objects[len(objects)-1]
			if name = strings.ToLower(string(text[from:i])); fields[name] {
				return name, true
			}
			fields[name] = true
		}
	}
	return "", false
}

// expected says what belongs in the place of a value that has the wrong type.
func expected(wrong *json.UnmarshalTypeError) string {
	switch t := wrong.Type; {
	case t == reflect.TypeFor[durationText]():
		return `a duration such as "30s"`
	case t.Kind() == reflect.String:
		return "a string"
	case t.Kind() == reflect.Bool:
		return "true or false"
	case t.Kind() == reflect.Slice:
		return "an array"
	case reflect.Zero(t).CanInt():
		return fmt.Sprint("a whole number up to ", uint64(1)<<(t.Bits()-1)-1)
	case reflect.Zero(t).CanUint():
		return fmt.Sprint("a whole number from 0 to ", uint64(1)<<t.Bits()-1)
	case reflect.Zero(t).CanFloat():
		return "a number"
	}
	return "an object"
}

// The following methods read parameters. After a mistake they set r.wrong.

func (r *request) fail(format string, args ...any) {
	if r.wrong == nil {
		r.wrong = refuse(queueapi.Invalid, format, args...)
	}
}

func (r *request) queue() queueapi.Queue { return r.queueOf(r.http.PathValue("name")) }

func (r *request) queueOf(topic string) queueapi.Queue {
	q := queueapi.Queue{Topic: topic, Group: topic}
	if r.query.Has("group") {
		q.Group = r.query.Get("group")
	}
	return q
}

// text returns a parameter, or nil if it is not given.
func (r *request) text(name string) *string {
	if values := r.query[name]; len(values) > 0 {
		return &values[0]
	}
	return nil
}

func (r *request) number(name string, text *string, otherwise, least, most int64) int64 {
	if text == nil {
		return otherwise
	}
	n, err := strconv.ParseInt(*text, 10, 64)
	if err != nil || n < least || n > most {
		r.fail("%s is %.50q; it must be a whole number from %d to %d", name, *text, least, most)
	}
	return n
}

// most returns the parameter max.
func (r *request) most(otherwise, limit int64) int {
	return int(r.number("max", r.text("max"), otherwise, 1, limit))
}

func (r *request) flag(name string) bool {
	text := r.text(name)
	if text != nil && *text != "true" && *text != "false" {
		r.fail("%s is %.50q; it must be true or false", name, *text)
	}
	return text != nil && *text == "true"
}

// durationForm is the pattern of a Duration in openapi.json.
var durationForm = regexp.MustCompile(`^(0|([0-9]+(\.[0-9]+)?(ms|s|m|h|d))+)$`)

// durationText is a duration with its unit, such as 30s. The type lets the error for any other JSON value show that form.
type durationText string

// durationParameter returns a parameter of the URL, or nil if it is absent.
func (r *request) durationParameter(name string) *durationText { return (*durationText)(r.text(name)) }

// duration returns 0 if text is nil.
func (r *request) duration(name string, text *durationText) time.Duration {
	if text == nil {
		return 0
	}
	d, err := units.ParseDuration(string(*text))
	if err != nil || !durationForm.MatchString(string(*text)) {
		r.fail("%s is %.50q; write a duration with its unit, such as 500ms, 20s or 5m", name, *text)
	}
	return d
}

// given is duration for a field whose absence differs from 0.
func (r *request) given(name string, text *durationText) *time.Duration {
	if text == nil {
		return nil
	}
	return new(r.duration(name, text))
}

// visibility is duration for a visibility time-out, where 0 would mean the queue's.
func (r *request) visibility(text *durationText) time.Duration {
	d := r.duration("visibility", text)
	if text != nil && d < time.Millisecond {
		return queueapi.StayVisible
	}
	return d
}

const jsonType = "application/json"

// answer sends a value as JSON.
func (r *request) answer(status int, value any) error {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(value); err != nil {
		return err
	}
	if err := r.fitAnswer(int64(b.Cap() + b.Len())); err != nil { // the value may still be in memory too
		return err
	}
	r.send(status, jsonType, b.Bytes())
	return nil
}

// send writes an answer. It does not matter here if the client has left.
func (r *request) send(status int, contentType string, body []byte) {
	r.w.Header()["Content-Length"] = []string{strconv.Itoa(len(body))}
	r.begin(status, contentType)
	_, _ = r.w.Write(body)
}

// begin writes the status and the headers of an answer.
func (r *request) begin(status int, contentType string) {
	h := r.w.Header()
	h["Content-Type"] = []string{contentType}
	h["Cache-Control"], h["X-Content-Type-Options"] = noStore, noSniff
	gateway.BeginAnswer(r.w, status)
}

var noStore, noSniff = []string{"no-store"}, []string{"nosniff"}

// reply sends the result of a call of the service.
func (r *request) reply(value any, err error) error {
	if err != nil {
		return err
	}
	return r.answer(http.StatusOK, value)
}
