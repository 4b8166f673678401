package httpapi

import (
	"encoding/base64"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/queue/front"
)

// spec is the body of a PUT. What is left out stays as it is, or gets its default.
type spec struct {
	Partitions  *int32            `json:"partitions"`
	Replicas    *int16            `json:"replicas"`
	Visibility  *string           `json:"visibility"`
	Deliveries  *int              `json:"max_deliveries"`
	Backoff     *string           `json:"backoff"`
	MaxBackoff  *string           `json:"max_backoff"`
	OrderByKey  *bool             `json:"order_by_key"`
	Priorities  *bool             `json:"priorities"`
	Fair        *bool             `json:"fair"`
	DeadLetters *string           `json:"dead_letter_topic"`
	Configs     map[string]string `json:"configs"`

	TTL        *string `json:"ttl"`
	TTLHeaders *bool   `json:"ttl_headers"`
	OnExpiry   string  `json:"on_expiry"`
	MaxLength  string  `json:"max_length"`
	Overflow   string  `json:"overflow"`

	DeadLetterQueue string `json:"dead_letter_queue"`

	Rate           *string `json:"rate"`
	KeyRate        *string `json:"key_rate"`
	Concurrency    *int    `json:"concurrency"`
	KeyConcurrency *int    `json:"key_concurrency"`
	DedupWindow    *string `json:"dedup_window"`
}

func (r *request) parseSpec() (front.Spec, error) {
	var body spec
	if len(r.body) > 0 {
		if err := r.decode(&body); err != nil {
			return front.Spec{}, err
		}
	}
	s := front.Spec{
		Queue: r.queue(), Deliveries: body.Deliveries, OrderByKey: body.OrderByKey, Priorities: body.Priorities, Fair: body.Fair,
		Lock: r.given("visibility", body.Visibility), Backoff: r.given("backoff", body.Backoff), MaxBackoff: r.given("max_backoff", body.MaxBackoff),
	}
	s.Removal = front.Removal{TTL: r.given("ttl", body.TTL), TTLHeaders: body.TTLHeaders, OnExpiry: body.OnExpiry, MaxLength: body.MaxLength, Overflow: body.Overflow}
	s.Rate, s.KeyRate, s.Concurrency, s.KeyConcurrency = body.Rate, body.KeyRate, body.Concurrency, body.KeyConcurrency
	s.DedupWindow = r.given("dedup_window", body.DedupWindow)
	if body.Partitions != nil {
		s.Partitions = *body.Partitions
	}
	if body.Replicas != nil {
		s.Replicas = int32(*body.Replicas)
	}
	if body.Partitions != nil && s.Partitions < 1 || body.Replicas != nil && s.Replicas < 1 {
		r.fail("partitions and replicas must be at least 1")
	}
	if s.DeadLetterQueue = body.DeadLetterQueue; body.DeadLetters != nil {
		s.DeadLetters, s.NoDeadLetters = *body.DeadLetters, *body.DeadLetters == ""
	}
	for _, name := range slices.Sorted(maps.Keys(body.Configs)) {
		s.Configs = append(s.Configs, front.Setting{Name: name, Value: body.Configs[name]})
	}
	return s, r.wrong
}

func (r *request) create() error {
	s, err := r.parseSpec()
	if err != nil {
		return err
	}
	made, err := r.queues.Create(r.http.Context(), r.caller, s)
	if err == nil && !made.Existed {
		return r.answer(http.StatusCreated, made)
	}
	return r.reply(made, err)
}

func (r *request) describe() error {
	return r.reply(r.queues.Describe(r.http.Context(), r.caller, r.queue()))
}

func (r *request) remove() error {
	topics := r.flag("topics")
	if r.wrong != nil {
		return r.wrong
	}
	return r.reply(r.queues.Delete(r.http.Context(), r.caller, r.queue(), topics))
}

// listed is a queue in a list.
type listed struct {
	Topic   string `json:"topic"`
	Group   string `json:"group"`
	Paused  bool   `json:"paused"`
	Ready   *int64 `json:"ready"`
	Locked  *int64 `json:"locked"`
	Delayed *int64 `json:"delayed"`
	Blocked *int64 `json:"blocked"`
	Oldest  *int64 `json:"oldest_timestamp"`
	Warning string `json:"warning,omitempty"`
}

// maxPage is how many queues a page of the list may have.
const maxPage = 1000

// list names the end of a page by its last queue: topic/group in base64url.
func (r *request) list() error {
	most := r.most(100, maxPage)
	last, err := base64.RawURLEncoding.DecodeString(r.query.Get("after"))
	if err != nil {
		r.fail("after must be the value of next in an earlier page")
	}
	if r.wrong != nil {
		return r.wrong
	}
	topic, group, _ := strings.Cut(string(last), "/")
	queues, more, err := r.queues.List(r.http.Context(), r.caller, front.Queue{Topic: topic, Group: group}, most)
	page := struct {
		Queues []listed `json:"queues"`
		Next   string   `json:"next,omitempty"`
	}{Queues: make([]listed, len(queues))}
	for i := range queues {
		q := &queues[i]
		page.Queues[i] = listed{q.Topic, q.Group, q.Paused, q.Ready, q.Locked, q.Delayed, q.Blocked, q.Oldest, ""}
		for _, p := range q.Partitions {
			if p.Note != "" {
				page.Queues[i].Warning = fmt.Sprintf("the jobs of partition %d are not counted: %s", p.Partition, p.Note)
			}
		}
		if more && i == len(queues)-1 {
			page.Next = base64.RawURLEncoding.EncodeToString([]byte(q.Topic + "/" + q.Group))
		}
	}
	return r.reply(page, err)
}

func (r *request) peek() error {
	states, most := r.query["state"], r.most(10, front.MaxBatch)
	if r.wrong != nil {
		return r.wrong
	}
	if states == nil {
		states = slices.DeleteFunc(front.States(), func(state string) bool { return state == "dead" })
	}
	jobs, err := r.queues.Peek(r.http.Context(), r.caller, r.queue(), states, most)
	return r.reply(map[string]any{"messages": jobs}, err)
}

func (r *request) purge() error {
	dead := r.flag("dead")
	if r.wrong != nil {
		return r.wrong
	}
	return r.reply(r.queues.Purge(r.http.Context(), r.caller, r.queue(), dead))
}

func (r *request) redrive() error {
	redrive := front.Redrive{Queue: r.queue(), Most: r.most(1000, front.MaxRedrive), Reason: r.query.Get("reason"), Key: r.text("key")}
	if r.wrong != nil {
		return r.wrong
	}
	return r.reply(r.queues.Redrive(r.http.Context(), r.caller, redrive))
}
