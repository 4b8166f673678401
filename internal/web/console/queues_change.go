package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/text/units"
)

var queueChangeRoutes = []route{
	{"GET /queue/create", func(r *request) error { return r.part("queue-create", nil) }},
	{"POST /queue/create", (*request).createQueue},
	{"POST /queue/pause", func(r *request) error { return r.pauseQueue(true, "Queue %s is paused. Running jobs can finish.") }},
	{"POST /queue/resume", func(r *request) error { return r.pauseQueue(false, "Queue %s delivers jobs again.") }},
	{"GET /queue/purge", (*request).purgeDialog},
	{"POST /queue/purge", (*request).purgeQueue},
	{"GET /queue/settings", (*request).queueSettings},
	{"GET /queue/setting", (*request).queueSettingDialog},
	{"POST /queue/setting", (*request).changeQueueSetting},
}

func (r *request) createQueue() error {
	topic := strings.TrimSpace(r.get("topic"))
	q := r.queueLink(admin.Queue{Topic: topic, Group: cmp.Or(strings.TrimSpace(r.get("group")), topic)})
	spec := queuewire.Spec{Queue: q.Queue, Mode: queuewire.OnlyCreate}
	if text := strings.TrimSpace(r.get("retry-for")); text != "" {
		period, err := units.ParseDuration(text)
		if err == nil {
			spec.RetryForMillis, err = setting.RetryForMillis(period, nil)
		}
		if err != nil {
			return invalid("Retry for: %v", err)
		}
	}
	made, err := r.queues.Create(r.ctx, r.caller, spec)
	if err != nil {
		return err
	}
	if made.Existed {
		return &queueapi.Error{Kind: queueapi.Conflict, Text: q.String() + " already exists"}
	}
	message := fmt.Sprintf("Queue %s was created.", q.Title())
	for _, note := range made.Notes {
		message += " " + sentence(note)
	}
	return r.done(message, q.URL("/queue"))
}

func (r *request) pauseQueue(pause bool, message string) error {
	q, err := r.queue()
	if err != nil {
		return err
	}
	if _, _, err := admin.PauseQueue(r.ctx, r.admin, q.Queue, pause); err != nil {
		return err
	}
	return r.done(fmt.Sprintf(message, q.Title()), "")
}

// queueToDiscard returns the queue of the request, if the user may remove or redrive its jobs. Kafka's
// requests allow that to every worker, and the console does not.
func (r *request) queueToDiscard() (queueLink, error) {
	q, err := r.queue()
	if err != nil {
		return q, err
	}
	return q, r.queues.Allow(r.caller, queueapi.Need{Op: queue.OpDiscard, Queue: q.Queue})
}

// ends returns the offsets at which an action ends, because its page or question has shown no later jobs.
func (r *request) ends() (jobs.Cursor, error) {
	ends, err := jobs.ParseCursor(r.get("ends"))
	if err != nil || ends == nil {
		return nil, invalid("the request has no end offsets; load the page again")
	}
	return ends, nil
}

func (r *request) purgeDialog() error {
	q, err := r.queueToDiscard()
	if err != nil {
		return err
	}
	// In this order, no job is purged that the question has not counted.
	log, err := jobs.LogOf(r.ctx, r.cluster(), q.Topic, jobs.Want{Offsets: true})
	if err != nil {
		return err
	}
	would, err := admin.PurgeQueue(r.ctx, r.admin, q.Queue, nil, true)
	if err != nil {
		return err
	}
	amount := units.Plural(would.Jobs, "job")
	return r.confirm(confirmation{
		Title: fmt.Sprintf("Purge %s from queue %s?", amount, q.Title()),
		Text: "This removes all ready, delayed and blocked jobs. They do not become dead letters. " +
			"Locked jobs, dead jobs and jobs that are published from now on are kept. Other groups of the topic are not affected.",
		Button: "Purge " + amount, Action: q.URL("/queue/purge", "ends", log.Ends(), "topic-id", log.IDText()), Danger: true,
	})
}

func (r *request) purgeQueue() error {
	q, err := r.queueToDiscard()
	if err != nil {
		return err
	}
	ends, err := r.ends()
	if err != nil {
		return err
	}
	if err := admin.SameTopics(r.ctx, r.admin, r.get("topic-id"), q.Topic); err != nil {
		return err
	}
	removed, err := jobs.PurgeBefore(r.ctx, r.cluster(), q.Queue, ends)
	if err != nil {
		return err
	}
	text := fmt.Sprintf("Queue %s was purged.", q.Title())
	if removed != queuewire.Uncounted {
		text += fmt.Sprintf(" %s removed.", units.Plural(removed, "job"))
	}
	return r.done(text, "")
}

// queueSetting is a config of a queue.
type queueSetting struct {
	admin.DescribedConfig
	Label, Doc, Shown, Allowed string
}

// OfGroup reports whether the setting holds for all queues of the group.
func (s queueSetting) OfGroup() bool { return setting.Of(s.Name).Is(setting.WholeGroup) }

// settings returns the settings that have a label, in the order of their table, and then the others that count for a share group.
func (h *queueHead) settings() (all []queueSetting, _ error) {
	if len(h.State.Configs) == 0 {
		return nil, h.State.Hidden
	}
	rank := func(name string) int {
		if row := setting.Of(name); row.Label != "" {
			return slices.Index(setting.All, row)
		}
		return len(setting.All)
	}
	for _, c := range h.State.Configs {
		row := setting.Of(c.Name)
		s := queueSetting{DescribedConfig: c, Label: row.Label, Shown: "none"}
		if c.Value != nil && *c.Value != "" {
			s.Shown = admin.ReadableValue(c.Name, *c.Value)
		}
		if c.Value != nil && row.Is(setting.Limiting) && *c.Value == row.Off {
			s.Shown = "no limit"
		}
		if c.Name == setting.Order && s.Shown == "none" && setting.OrdersByKey(h.State.AllConfigs.Value) {
			s.Shown = "key, because waiting jobs are replaced"
		}
		if def := configs.Lookup(configs.Group, c.Name); def != nil {
			s.Doc, s.Allowed = def.Doc, def.Valid.Text
		}
		if !strings.HasPrefix(c.Name, "consumer.") {
			all = append(all, s)
		}
	}
	slices.SortStableFunc(all, func(x, y queueSetting) int { return cmp.Compare(rank(x.Name), rank(y.Name)) })
	return all, nil
}

func (r *request) queueSettings() error {
	h, err := r.queueHead("Settings")
	if err != nil {
		return err
	}
	all, err := h.settings()
	if err != nil {
		return err
	}
	l := listOf(r, all, listing[queueSetting]{Noun: "setting", Text: func(s queueSetting) string { return s.Label + " " + s.Name + " " + s.Doc }})
	return r.page(page{Template: "queue-settings", Title: h.Title(), Section: "queues"}, dict("Head", h, "List", l))
}

func (r *request) queueSettingDialog() error {
	h, err := r.queueHead("")
	if err != nil {
		return err
	}
	all, err := h.settings()
	if err != nil {
		return err
	}
	i := slices.IndexFunc(all, func(s queueSetting) bool { return s.Name == r.get("config") })
	if i < 0 {
		return notFound("queues have no setting %q", r.get("config"))
	}
	return r.part("queue-setting", dict("Head", h, "Setting", all[i]))
}

func (r *request) changeQueueSetting() error {
	q, err := r.queue()
	if err != nil {
		return err
	}
	name, value := r.get("config"), new(strings.TrimSpace(r.get("value")))
	message := name + " was changed."
	if r.get("reset") != "" {
		value, message = nil, name+" was reset to its default."
	}
	if !r.isSure() {
		switch effect, err := r.effectOfSetting(q.Queue, name, value); {
		case err != nil:
			return err
		case effect != queuewire.Effect{}:
			return r.confirmSetting(effect, q.URL("/queue/setting"))
		}
	}
	made, err := admin.SetQueueConfig(r.ctx, r.admin, q.Queue, name, value)
	if err != nil {
		return err
	}
	if made.Removes != nil {
		message += " That removes " + made.Removes.Total() + "."
	}
	if made.RunsEarly != nil {
		message += " That runs " + made.RunsEarly.Total() + " early."
	}
	for _, note := range made.Notes {
		message += " " + sentence(note)
	}
	return r.done(message, "")
}

func (r *request) effectOfSetting(q admin.Queue, name string, value *string) (none queuewire.Effect, _ error) {
	spec, err := admin.QueueConfigSpec(q, name, value)
	if err != nil {
		return none, err
	}
	spec.DryRun = true
	made, err := r.queues.Create(r.ctx, r.caller, spec)
	if err != nil {
		return none, err
	}
	return made.Effect, nil
}
