//go:build ci

package simtest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/sharestate"
	"github.com/fanfold/fanfold/internal/wait"
)

// The end of a run of TestQueueLife, and the checks that look into the nodes.

// lifePrefix begins the names of topics and groups.
const lifePrefix = "life-"

// checkWhole complains if some node's metadata has only a part of a queue that was created.
func (r *lifeRun) checkWhole() {
	for _, n := range r.cluster.nodes {
		local := n.Local()
		if local == nil {
			continue
		}
		image := local.Image()
		for q := range image.QueuesFrom(cluster.QueueKey{}) {
			switch dead := catalog.OwnDeadTopic(q.Configs); {
			case q.Adopted || image.Topic(q.Topic) == nil:
			case q.Configs[setting.Spare] != "true":
				r.w.complain("queue %s is not whole: retention may remove its jobs", q.Topic)
			case dead != "" && !catalog.FirstOnTopic(image, dead).Works():
				r.w.complain("queue %s is not whole: it lacks %s", q.Topic, dead)
			case q.OwnsTopic && slices.Collect(image.DefinitionsOf(cluster.QueueOwner(q.ID))) == nil:
				r.w.complain("queue %s is not whole: it lacks the definition of its gateway", q.Topic)
			}
		}
	}
}

// eventually repeats a check until it passes. Members that have vanished take the longest.
func eventually(ctx context.Context, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	for failures := 0; ; failures++ {
		if err := check(); err == nil || !wait.For(ctx, wait.Backoff{First: 50 * time.Millisecond, Max: 2 * time.Second}.Pause(failures)) {
			return err
		}
	}
}

// finish takes all jobs, and deletes first the queues and then the topics.
func (r *lifeRun) finish(ctx context.Context) error {
	u := r.newUser()
	defer u.close()
	wait.For(ctx, mayLag[verbProduce]) // from then on, no call can miss a change
	if err := eventually(ctx, func() error { return u.leftovers(ctx) }); err != nil {
		return err
	}
	for _, q := range slices.Concat(r.groups...) {
		if err := u.drain(ctx, q); err != nil {
			return err
		}
	}
	r.cluster.trace("all queues are deleted")
	image := r.cluster.Node(1).Local().Image
	return eventually(ctx, func() error {
		for q := range image().QueuesFrom(cluster.QueueKey{}) {
			u.ask(ctx, queuewire.Call{Delete: &queuewire.Delete{Queue: queuewire.Queue(q.QueueKey)}})
		}
		if err := u.leftovers(ctx); err != nil {
			return err
		}
		for t := range image().Topics() {
			if strings.Contains(t.Name, lifePrefix) {
				u.q = &lifeName{Queue: queuewire.Queue{Topic: t.Name}}
				u.deleteTopic(ctx)
			}
		}
		return errors.Join(u.leftovers(ctx), checkEmpty(image()))
	})
}

// drain gives a queue one more job, and takes jobs until it has none.
func (u *lifeUser) drain(ctx context.Context, q *lifeName) error {
	do := func(name string) lifeAnswer {
		return u.act(ctx, lifeActions[slices.IndexFunc(lifeActions, func(a lifeAction) bool { return a.name == name })], q, lifePatience)
	}
	do("HTTP publish")
	return eventually(ctx, func() error {
		if answer := do("library describe"); answer == saidMissing || answer == saidNoTopic {
			return nil
		}
		do("HTTP take")
		var n struct {
			Ready                    *int
			Locked, Delayed, Blocked int
		}
		status, err := u.web.Call(ctx, u.node, http.MethodGet, q.path(""), nil, &n)
		if entry := u.cluster.Node(u.node).Local().Image().Queue(cluster.QueueKey(q.Queue)); n.Ready == nil && entry != nil && entry.Adopted {
			return nil // no member has fetched
		}
		if err != nil || n.Ready == nil || *n.Ready+n.Locked+n.Delayed+n.Blocked > 0 {
			return errors.Join(err, fmt.Errorf("%s does not become empty: status %d, %+v", q.Queue, status, n))
		}
		q.record(lifeCall{verb: verbDrained, answer: saidOK, start: u.now(), end: u.now()})
		return nil
	})
}

// leftovers names the unfinished deletions, and what belongs to no queue.
func (u *lifeUser) leftovers(ctx context.Context) error {
	var left []string
	for _, n := range u.cluster.nodes {
		left = append(left, leftInMetadata(n.Local().Image())...)
		image := n.Local().Image()
		for _, shard := range n.server().Broker.Queues(queue.Internal{}).Store.Shards.All() {
			shard.View(func(m *sharestate.Machine) {
				for k := range m.Starts {
					if !catalog.OnTopic(image, k.Topic, k.Group).Works() {
						left = append(left, "a state of "+k.Group)
					}
				}
			})
		}
		resp, err := u.kafka.Ask(ctx, n.ID, &kmsg.ListGroupsRequest{Version: listGroupsVersion}, askTimeout)
		if err != nil {
			return err
		}
		for _, g := range resp.(*kmsg.ListGroupsResponse).Groups {
			if !catalog.HasQueues(image, g.Group) && !u.hadMember(g.Group) { // as in Kafka, a group outlives its members
				left = append(left, "group "+g.Group)
			}
		}
	}
	return errorOfLeft(left)
}

func (r *lifeRun) hadMember(group string) bool {
	return slices.ContainsFunc(slices.Concat(r.groups...), func(q *lifeName) bool {
		return q.Group == group && slices.ContainsFunc(q.calls, func(c lifeCall) bool { return c.verb == verbJoin })
	})
}

func leftInMetadata(image *cluster.Image) (left []string) {
	for gone := range image.DeletedQueues() {
		left = append(left, "the tombstone of queue "+gone.Topic)
	}
	for q := range image.QueuesFrom(cluster.QueueKey{}) {
		if q.Closing {
			left = append(left, "the closing queue "+q.Topic)
		}
	}
	for key := range image.Definitions("") {
		if image.NumQueues() == 0 && strings.Contains(key, lifePrefix) && !strings.Contains(key, "/deleted/") { // these say that a queue is gone
			left = append(left, "definition "+key)
		}
	}
	return left
}

// checkEmpty names what metadata still has when all queues and topics are deleted.
func checkEmpty(image *cluster.Image) error {
	var left []string
	for q := range image.QueuesFrom(cluster.QueueKey{}) {
		left = append(left, "queue "+q.Topic)
	}
	for t := range image.Topics() {
		if strings.Contains(t.Name, lifePrefix) {
			left = append(left, "topic "+t.Name)
		}
	}
	for key := range image.Definitions("queue/") {
		left = append(left, "definition "+key)
	}
	return errorOfLeft(left)
}

func errorOfLeft(left []string) error {
	if left == nil {
		return nil
	}
	slices.Sort(left)
	return fmt.Errorf("left over: %s", strings.Join(slices.Compact(left), ", "))
}
