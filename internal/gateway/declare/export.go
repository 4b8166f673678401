package declare

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/auth/accesskey"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
	"github.com/fanfold/fanfold/internal/gateway/sns"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/schedule"
)

// exporting is one export. An empty cluster must take the whole file, so what would be refused becomes a comment.
type exporting struct {
	*Service
	apply.FileAnswer
	caller   queueapi.Caller
	image    *cluster.Image
	replicas int // the usual number is left out, so that the file also fits a cluster of another size

	forMirror bool // see apply.FileCall

	ofAMQP      map[string]*amqp.Queue      // by topic: the queues and streams in the file
	leftOut     map[string]bool             // topics
	deadSources map[string][]*cluster.Topic // by dead-letter topic, also if a policy covers it
	added       map[string]bool             // by the IDs of entries
	given       map[declared.Ref]bool
	// implied has the entries for what other entries create by the way. They are added only if an entry names that.
	implied map[declared.Ref][]declared.Thing
	lacks   []string // the rights without which something is hidden
}

func (s *Service) export(ctx context.Context, c queueapi.Caller, call *apply.FileCall) (none apply.FileAnswer, _ error) {
	if err := s.Queues.Allow(c, queueapi.Need{Op: queueapi.OpDescribeCluster}); err != nil {
		return none, err
	}
	if _, err := s.Queues.CatchUp(ctx); err != nil {
		return none, err
	}
	x := &exporting{
		Service: s, caller: c, image: s.Image(), replicas: int(s.UsualReplicas(s.Image())), forMirror: call.ForMirror,
		ofAMQP: map[string]*amqp.Queue{}, leftOut: map[string]bool{}, deadSources: map[string][]*cluster.Topic{},
		added: map[string]bool{}, given: map[declared.Ref]bool{}, implied: map[declared.Ref][]declared.Thing{},
	}
	if call.WithHistory {
		x.History = apply.History{IntervalStarts: map[string]int64{}, DeletedQueues: x.deletedQueues(), HeldTicks: s.Queues.HeldTicks(ctx, c)}
	}
	if err := x.all(ctx); err != nil {
		return none, err
	}
	if len(x.lacks) > 0 && !call.Partial {
		return none, fmt.Errorf("a partial export could be mistaken for a complete one, so an export needs %s", x.lacks[0])
	}
	if !call.WithKinds {
		x.Comments = declared.WithoutKinds(x.Comments)
	}
	if !call.Whole {
		x.forOlderClient()
	}
	return x.FileAnswer, nil
}

// all adds each part after those that it can need.
func (x *exporting) all(ctx context.Context) error {
	x.hideTopics()
	if err := x.amqp(); err != nil {
		return err
	}
	if err := x.topics(ctx); err != nil {
		return err
	}
	x.groups()
	x.bindings()
	l := x.AWS
	l.Caller = x.caller
	if x.forMirror {
		x.TopicSalts = map[string]string{}
	}
	comments, hidden := sns.Export(x.Queues, l, x.TopicSalts, x.addIfComplete)
	x.Comments = append(x.Comments, comments...)
	if hidden {
		x.hide("sns_topics", "permission to describe all SNS topics")
	}
	for range x.image.Definitions(accesskey.Prefix) {
		x.Comments = append(x.Comments, declared.Comment{Part: "users", Text: "access keys are left out; make new ones with: fanfold user key create"})
		break
	}
	return x.schedules()
}

func (x *exporting) comment(on declared.Thing, format string, args ...any) {
	x.Comments = append(x.Comments, declared.CommentOn(on, format, args...))
}

// hide notes that the caller may not see all of a part. It names nothing that is hidden.
func (x *exporting) hide(part, right string) {
	if !slices.Contains(x.lacks, right) {
		x.lacks = append(x.lacks, right)
		x.Comments = append(x.Comments, declared.Comment{Part: part, Text: "some " + part + " are left out, because that needs " + right})
	}
}

// add adds a thing once, and reports whether the file has it.
func (x *exporting) add(t declared.Thing) bool {
	text, _ := json.Marshal(t)                                                       // it has only JSON's values
	if bytes.Contains(bytes.ReplaceAll(text, []byte(`\\`), nil), []byte(`\ufffd`)) { // JSON writes this escape only for invalid bytes
		x.comment(t, "is left out, because a name in it is not UTF-8")
		return false
	}
	e := declared.EntryOf(t)
	if !x.added[e.ID()] {
		x.File.Add(t)
	}
	x.added[e.ID()] = true
	for _, ref := range e.Gives {
		x.given[ref] = true
	}
	return true
}

// addIfComplete is add for a thing that may name something which is deleted or left out.
func (x *exporting) addIfComplete(t declared.Thing) bool {
	for _, ref := range declared.EntryOf(t).Needs {
		if !x.provide(ref) {
			x.comment(t, "is left out, because the file has no %s", ref)
			return false
		}
	}
	return x.add(t)
}

// imply keeps entries back until another one needs what the last of them gives.
func (x *exporting) imply(things ...declared.Thing) {
	for _, ref := range declared.EntryOf(things[len(things)-1]).Gives {
		x.implied[ref] = things
	}
}

// provide reports whether the file has a thing, after adding its entries if it was only implied.
func (x *exporting) provide(ref declared.Ref) bool {
	if !x.given[ref] {
		for _, t := range x.implied[ref] {
			x.add(t)
		}
	}
	return x.given[ref]
}

func (x *exporting) schedules() error {
	for key := range x.image.Definitions(schedule.Prefix) {
		s, err := schedule.Find(x.image, key[len(schedule.Prefix):])
		if err != nil {
			return err
		}
		if !x.Queues.May(x.caller, queueapi.Need{Op: queueapi.OpRead, Queue: queueapi.Queue{Topic: s.Topic}}) {
			x.hide("schedules", "read on the topics of all schedules")
			continue
		}
		out := declaredSchedule(s)
		if x.staysStopped(key) {
			x.comment(out, "is left out, because its owner is deleted or lacks a permission")
			continue
		}
		if x.addIfComplete(out) && s.Paused {
			x.Comments = append(x.Comments, declared.IsPaused.On(out))
		}
		if x.History.IntervalStarts != nil && s.Every != "" {
			x.History.IntervalStarts[s.Name] = s.StartMillis
		}
		if len(out.Headers) < len(s.Message.Headers) {
			x.comment(out, "repeats a header, and the file has only its last value")
		}
	}
	return nil
}

// deletedQueues returns the deleted queues that the caller may know of.
func (x *exporting) deletedQueues() []queueapi.Queue {
	return slices.DeleteFunc(catalog.MarkedDeleted(x.image), func(q queueapi.Queue) bool {
		return !x.Queues.May(x.caller, queueapi.Need{Op: queueapi.OpCount, Queue: q})
	})
}

// staysStopped reports whether a mirror must not get a push or a schedule, because the promotion would give it a new owner
// and so start it again.
func (x *exporting) staysStopped(key string) bool {
	return x.forMirror && x.Queues.Stopped(x.Queues.Definitions(), key) != nil
}

// forOlderClient removes the fields that the command line of earlier releases refuses.
func (x *exporting) forOlderClient() {
	x.File.Topics = slices.DeleteFunc(x.File.Topics, (*declared.Topic).FollowsQueue)
	for _, t := range x.File.Topics {
		if t.MadeByQueue != nil && t.Configs["retention.ms"] == "" { // it asks that of a stream's topic
			millis, _ := x.Queues.RetentionOf(x.image.Topic(t.Name))
			t.Configs["retention.ms"] = fmt.Sprint(millis)
		}
		t.MadeByQueue = nil
	}
	for _, c := range x.Comments {
		x.Notes = append(x.Notes, c.Text)
	}
	x.Notes = append(x.Notes, "the configs of the cluster, of groups, and of the topics of AMQP and SQS are left out; export with a newer fanfold")
	x.File.Groups = nil
	x.Comments = nil
}
