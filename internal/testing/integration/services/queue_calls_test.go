//go:build ci || processes

package services_test

import (
	"context"
	"errors"
	"net"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/server"
)

func connect(t *testing.T, s *server.Server, o admin.Options) *admin.Client {
	t.Helper()
	o.Brokers, o.Timeout, o.Version = []string{s.Advertised["PLAINTEXT"]}, time.Minute, "test"
	c, err := admin.Connect(t.Context(), o)
	must(t, err)
	t.Cleanup(c.Close)
	return c
}

func createWith(t *testing.T, c *admin.Client, spec queuewire.Spec) *queuewire.Made {
	t.Helper()
	made, err := admin.CreateQueue(t.Context(), c, spec)
	must(t, err)
	return made
}

func describeWith(t *testing.T, c *admin.Client, q admin.Queue) *admin.QueueState {
	t.Helper()
	s, err := admin.DescribeQueue(t.Context(), c, q, false)
	must(t, err)
	return s
}

func TestVerbsWithAndWithoutTheCall(t *testing.T) {
	t.Parallel()
	noCalls := func(context.Context, queuewire.Call) *queuewire.Answer { return nil }
	for name, options := range map[string]admin.Options{"with": {}, "without": {Calls: noCalls}} {
		t.Run(name, func(t *testing.T) {
			s, ctx := startWithQueue(t), t.Context()
			c := connect(t, s, options)
			_, err := s.Queues.Publish(ctx, anybody, q.Topic, make([]queueapi.Message, 5))
			must(t, err)
			dry := createWith(t, c, queuewire.Spec{Queue: admin.Queue{Topic: "dry", Group: "dry"}, DryRun: true})
			if len(dry.Created) != 2 || len(dry.Changes) == 0 || s.Node.Image().Topic("dry") != nil || len(s.Node.Image().GroupConfigs("dry")) > 0 {
				t.Errorf("the dry run: %+v", dry)
			}
			late := admin.Queue{Topic: q.Topic, Group: "late"}
			if made := createWith(t, c, queuewire.Spec{Queue: late, NoDeadLetters: true, From: &admin.Position{Kind: admin.BeforeEnd, N: 2}}); *made.Jobs != 2 {
				t.Errorf("it begins with %d jobs", *made.Jobs)
			}
			if made := createWith(t, c, queuewire.Spec{Queue: late, Configs: map[string]string{setting.Rate: "5/1s"}}); made.DeadTopic != "" || len(made.Changes) != 1 {
				t.Errorf("a rate has changed more: %+v", made)
			}
			if changed, _, err := admin.PauseQueue(ctx, c, late, true); !changed || !describeWith(t, c, late).Paused {
				t.Errorf("it is not paused: %v", err)
			}
			if _, err := admin.SetQueueConfig(ctx, c, late, setting.Paused, nil); err != nil || describeWith(t, c, late).Paused {
				t.Errorf("it is still paused: %v", err)
			}
			page, more, err := admin.PageOfQueues(ctx, c, queuewire.List{After: admin.Queue{Topic: "dlq.q", Group: "dlq.q"}, Most: 1, Details: queuewire.Details{Counts: true}})
			if len(page) != 1 || page[0].Key() != late || *page[0].Ready != 2 || !more {
				t.Errorf("the page: %+v, %v, %v", page, more, err)
			}
			if purged, err := admin.PurgeQueue(ctx, c, late, nil, false); err != nil || purged.Jobs != 2 || *describeWith(t, c, late).Ready != 0 {
				t.Errorf("the purge: %+v, %v", purged, err)
			}
			if _, err := admin.DeleteQueue(ctx, c, q, admin.QueueDeletion{Topics: true}); !errors.Is(admin.CodeOf(err), kerr.PolicyViolation) {
				t.Errorf("the deletion of a topic that another queue needs: %v", err)
			}
			_, err = admin.DeleteQueue(ctx, c, late, admin.QueueDeletion{})
			must(t, err)
			if _, _, err := admin.PauseQueue(ctx, c, late, true); !errors.Is(admin.CodeOf(err), kerr.GroupIDNotFound) {
				t.Errorf("the pause of a deleted queue: %v", err)
			}
			if d, err := admin.DeleteQueue(ctx, c, q, admin.QueueDeletion{Topics: true}); err != nil || *d.Ready != 5 || len(d.Topics) != 2 || s.Node.Image().Topic(q.Topic) != nil {
				t.Errorf("the deletion: %+v, %v", d, err)
			}
		})
	}
}

func TestVerbsLeaveTheOtherQueuesOfAGroup(t *testing.T) {
	t.Parallel()
	c, other := connect(t, startWithQueue(t), admin.Options{}), admin.Queue{Topic: "other", Group: q.Group}
	before := describeWith(t, c, q)
	createWith(t, c, queuewire.Spec{Queue: other, Configs: map[string]string{setting.TTL: "1000"}})
	_, _, err := admin.PauseQueue(t.Context(), c, other, true)
	must(t, err)
	if s := describeWith(t, c, other); !s.Paused || s.DeadTopic != before.DeadTopic || !reflect.DeepEqual(describeWith(t, c, q), before) {
		t.Errorf("the queues are %+v and %+v", s, describeWith(t, c, q))
	}
	if d, err := admin.DeleteQueue(t.Context(), c, other, admin.QueueDeletion{Topics: true}); err != nil || !d.GroupStays || !reflect.DeepEqual(describeWith(t, c, q), before) {
		t.Errorf("the deletion: %+v, %v", d, err)
	}
}

// lossyConn loses the answer to a call that names an id, if lose says so.
type lossyConn struct {
	net.Conn
	lose func() bool
}

func (c lossyConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if strings.Contains(string(b), `"id":`) && c.lose() {
		_ = c.Close()
	}
	return n, err
}

func TestRepeatedDeletionLeavesALaterQueue(t *testing.T) {
	t.Parallel()
	s := startWithQueue(t)
	var lost atomic.Bool
	lose := func() bool {
		if lost.Swap(true) {
			return false
		}
		for changed := s.Queues.Changed(); s.Queues.Definitions().Queue(q).Works(); changed = s.Queues.Changed() {
			<-changed
		}
		if _, err := s.Queues.Create(t.Context(), anybody, queuewire.Spec{Queue: q}); err != nil {
			t.Error(err)
		}
		return true
	}
	c := connect(t, s, admin.Options{Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return lossyConn{conn, lose}, err
	}})
	_, err := admin.DeleteQueue(t.Context(), c, q, admin.QueueDeletion{Topics: true})
	must(t, err)
	describeWith(t, c, q)
}
