package httpapi

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// spec is the body of a PUT, without the settings. What is left out stays as it is, or gets its default.
type spec struct {
	Partitions      *int32            `json:"partitions"`
	Replicas        *int16            `json:"replicas"`
	From            *string           `json:"from"`
	IfDeleted       *string           `json:"if_deleted"`
	IfExists        *string           `json:"if_exists"`
	RetryFor        *durationText     `json:"retry_for"`
	DeadLetters     *string           `json:"dead_letter_topic"`
	DeadLetterQueue string            `json:"dead_letter_queue"`
	Configs         map[string]string `json:"configs"`
	Push            *string           `json:"push"`
	PushTimeout     *durationText     `json:"push_timeout"`
	PushSecret      string            `json:"push_secret"`
	NewPushSecret   bool              `json:"new_push_secret"`
	TakeOverPush    bool              `json:"take_over_push"`
}

// settings are those that have a field.
var settings = setting.Fields()

// wholeSpec is a struct with a pointer for each of the settings, and then the fields of spec.
var wholeSpec = func() reflect.Type {
	types := map[setting.Kind]reflect.Type{
		setting.Switch:   reflect.TypeFor[*bool](),
		setting.Number:   reflect.TypeFor[*int](),
		setting.Duration: reflect.TypeFor[*durationText](),
	}
	var fields []reflect.StructField
	for _, s := range settings {
		fields = append(fields, reflect.StructField{
			Name: strings.ToUpper(s.Field), Type: cmp.Or(types[s.Kind], reflect.TypeFor[*string]()), Tag: reflect.StructTag(`json:"` + s.Field + `"`),
		})
	}
	return reflect.StructOf(append(fields, reflect.VisibleFields(reflect.TypeFor[spec]())...))
}()

// decodeSpec reads the body, and adds its settings to configs.
func (r *request) decodeSpec(configs map[string]string) (body spec, _ error) {
	if len(r.body) == 0 {
		return body, nil
	}
	whole := reflect.New(wholeSpec)
	if err := r.decode(whole.Interface()); err != nil {
		return body, err
	}
	for i, s := range settings {
		field := whole.Elem().Field(i).Elem()
		if !field.IsValid() {
			continue
		}
		value := field.Interface()
		if text, isDuration := value.(durationText); isDuration {
			value = r.duration(s.Field, &text)
		}
		if err := s.Put(configs, value); err != nil {
			r.fail("%s: %v", s.Field, err)
		}
	}
	err := json.Unmarshal(r.body, &body)
	return body, err
}

func (r *request) parseSpec() (queuewire.Spec, error) {
	s := queuewire.Spec{Queue: r.queue(), DryRun: r.flag("dry_run"), Configs: map[string]string{}}
	body, err := r.decodeSpec(s.Configs)
	if err != nil {
		return s, err
	}
	r.spec = body
	if body.IfDeleted != nil {
		s.KeepDeleted = *body.IfDeleted == "refuse"
		if !s.KeepDeleted && *body.IfDeleted != "rerun" {
			r.fail("if_deleted is %.50q; it must be refuse or rerun", *body.IfDeleted)
		}
	}
	switch {
	case body.IfExists == nil, *body.IfExists == "change":
	case *body.IfExists == "keep":
		s.Mode = queuewire.OnlyCreate
	default:
		r.fail("if_exists is %.50q; it must be keep or change", *body.IfExists)
	}
	if body.Partitions != nil {
		s.Partitions = *body.Partitions
	}
	if body.Replicas != nil {
		s.Replicas = int32(*body.Replicas)
	}
	if body.Partitions != nil && s.Partitions < 1 || body.Replicas != nil && s.Replicas < 1 {
		r.fail("partitions and replicas must be at least 1")
	}
	s.DeadLetterQueue, s.Push = body.DeadLetterQueue, r.parsePush(&body)
	if body.DeadLetters != nil {
		s.DeadLetters, s.NoDeadLetters = *body.DeadLetters, *body.DeadLetters == ""
	}
	if body.From != nil {
		if s.From, err = admin.ParseFrom("from", *body.From, r.queues.Now()); err != nil {
			r.fail("%.300s", err.Error())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(body.Configs)) {
		if err := admin.AddConfig(&s, name, body.Configs[name]); err != nil {
			r.fail("%s", admin.PlainText(err))
		}
	}
	if body.RetryFor != nil {
		if s.RetryForMillis, err = setting.RetryForMillis(r.duration("retry_for", body.RetryFor), s.Configs); err != nil {
			r.fail("retry_for: %v", err)
		}
	}
	return s, r.wrong
}

func (r *request) parsePush(body *spec) queuewire.Push {
	p := queuewire.Push{Secret: body.PushSecret, NewSecret: body.NewPushSecret, TimeoutMillis: r.duration("push_timeout", body.PushTimeout).Milliseconds()}
	p.TakeOver = body.TakeOverPush
	if body.Push != nil {
		p.URL = *body.Push
	}
	if body.Push != nil && p.URL == "" || body.PushTimeout != nil && p.TimeoutMillis <= 0 {
		r.fail("push is a URL or none, and push_timeout is from 1ms to 1h")
	}
	return p
}

func (r *request) create() error {
	s, err := r.parseSpec()
	if err != nil {
		return err
	}
	if r.isBareCallOfWorker() {
		s.Mode = queuewire.OnlyCreate // it learns only that the queue exists
	}
	made, err := r.queues.Create(r.http.Context(), r.caller, s)
	if err != nil {
		e := *queueapi.ErrorOf(err, queueapi.Invalid)
		e.Text += hintFor(e.Cause)
		return &e
	}
	for i, note := range made.Notes {
		made.Notes[i] = fromFlag.Replace(r.reword(note))
	}
	if note := made.MissingNote(s.Queue); note != "" {
		made.Notes = append(made.Notes, note)
	}
	if made.Existed || s.DryRun {
		return r.answer(http.StatusOK, admin.MadeQueueOf(s, made))
	}
	return r.answer(http.StatusCreated, admin.MadeQueueOf(s, made))
}

// isBareCallOfWorker reports whether a call names no setting (if_deleted is none), and its caller may take the queue's jobs
// but may not read its settings.
func (r *request) isBareCallOfWorker() bool {
	var fields map[string]json.RawMessage
	_ = json.Unmarshal(r.body, &fields) // parseSpec has checked the body, which may be empty
	delete(fields, "if_deleted")
	bare := len(fields) == 0
	return bare && r.queues.May(r.caller, queueapi.Need{Op: queueapi.OpTake, Queue: r.queue()}) &&
		!r.queues.May(r.caller, queueapi.Need{Op: queue.OpDescribeConfigs, Queue: r.queue()})
}

// description is the state of a queue, with the advice on its workers.
type description struct {
	*jobs.QueueState
	Scaling *advice.Advice `json:"scaling,omitempty"`
}

func (r *request) describe() error {
	ctx, q := r.http.Context(), r.queue()
	s, err := r.queues.State(ctx, r.caller, q)
	if err != nil {
		return err
	}
	admin.Present(s, false) // the released answer has the remedies of the command line
	return r.answer(http.StatusOK, description{s, r.queues.Advice(ctx, r.caller, q.Group)})
}

func (r *request) remove() error {
	topics := r.flag("topics")
	if r.wrong != nil {
		return r.wrong
	}
	d := queuewire.Delete{Queue: r.queue(), Topics: admin.FateOfTopics(topics)}
	deleted, err := r.queues.Delete(r.http.Context(), r.caller, queueapi.Deletion{Delete: d})
	if err != nil {
		return err
	}
	return r.answer(http.StatusOK, admin.DeletedQueueOf(d.Queue, deleted))
}

// listed is a queue in a list.
type listed struct {
	Topic    string `json:"topic"`
	Group    string `json:"group"`
	Paused   bool   `json:"paused"`
	Ready    *int64 `json:"ready"`
	Locked   *int64 `json:"locked"`
	Delayed  *int64 `json:"delayed"`
	Retrying *int64 `json:"retrying"`
	Blocked  *int64 `json:"blocked"`
	Oldest   *int64 `json:"oldest_timestamp"`
	Warning  string `json:"warning,omitempty"`
	NoTopic  bool   `json:"without_topic,omitempty"`

	Incomplete bool `json:"incomplete,omitempty"`

	Stall   *queuewire.Stall   `json:"stall,omitempty"`
	Stuck   *queuewire.Trouble `json:"stuck,omitempty"`
	Failing *queuewire.Trouble `json:"failing,omitempty"`
}

// list names the end of a page by its last queue: topic/group in base64url.
func (r *request) list() error {
	most := r.most(100, queuewire.MaxPage)
	last, err := base64.RawURLEncoding.DecodeString(r.query.Get("after"))
	if err != nil {
		r.fail("after must be the value of next in an earlier page")
	}
	if r.wrong != nil {
		return r.wrong
	}
	topic, group, _ := strings.Cut(string(last), "/")
	queues, more, err := r.queues.States(r.http.Context(), r.caller, queueapi.Queue{Topic: topic, Group: group}, most)
	page := struct {
		Queues []listed `json:"queues"`
		Next   string   `json:"next,omitempty"`
	}{Queues: make([]listed, len(queues))}
	for i := range queues {
		q := &queues[i]
		page.Queues[i] = listed{q.Topic, q.Group, q.Paused, q.Ready, q.Locked, q.Delayed, q.Retrying, q.Blocked, q.Oldest, "", q.NoTopic, q.Incomplete, q.Stall, q.Stuck, q.Failing}
		for _, p := range q.Partitions {
			if p.Note != "" {
				page.Queues[i].Warning = p.NotCounted()
			}
		}
		if more && i == len(queues)-1 {
			page.Next = base64.RawURLEncoding.EncodeToString([]byte(q.Topic + "/" + q.Group))
		}
	}
	return r.reply(page, err)
}

func (r *request) peek() error {
	states, most := r.query["state"], r.most(10, queueapi.MaxBatch)
	if r.wrong != nil {
		return r.wrong
	}
	if states == nil {
		states = slices.DeleteFunc(jobs.States(), func(state string) bool { return state == "dead" })
	}
	found, notes, err := r.queues.Peek(r.http.Context(), r.caller, r.queue(), states, most)
	return r.reply(struct {
		Messages []admin.QueuedRecord `json:"messages"`
		Notes    []string             `json:"notes,omitempty"`
	}{admin.QueuedRecordsOf(found), notes}, err)
}

func (r *request) purge() error {
	dead := r.flag("dead")
	if r.wrong != nil {
		return r.wrong
	}
	purge := r.queues.Purge
	if dead {
		purge = r.queues.PurgeDeadLetters
	}
	purged, err := purge(r.http.Context(), r.caller, r.queue())
	return r.reply(admin.PurgedQueueOf(queuewire.Purge{Queue: r.queue()}, purged), err)
}

func (r *request) redrive() error {
	redrive := jobs.Redrive{Queue: r.queue(), Reason: r.query.Get("reason"), Key: r.bytesOf("key", r.text("key"), "")}
	redrive.Most = r.most(1000, queueapi.MaxRedrive)
	redrive.From, redrive.Republish = r.query.Get("from"), r.flag("republish")
	if r.wrong != nil {
		return r.wrong
	}
	return r.reply(r.queues.Redrive(r.http.Context(), r.caller, redrive))
}
