package group

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func shareHeartbeat(group, member string, epoch int32, topics ...string) *kmsg.ShareGroupHeartbeatRequest {
	r := kmsg.NewPtrShareGroupHeartbeatRequest()
	r.Version, r.GroupID, r.MemberID, r.MemberEpoch, r.SubscribedTopicNames = 1, group, member, epoch, topics
	return r
}

// Each error of a heartbeat; none changes anything.
func TestShareHeartbeatErrors(t *testing.T) {
	s := newStage(t)
	s.cfg.MaxMetadataBytes = 1000
	s.failover(command{})
	s.do("share a join topics=t")
	s.do("share a topics=t+u") // epoch 1 is the previous one
	s.do("advance 1s")
	s.do("share a")
	s.do("share a topics=t")
	s.do("advance 1s")
	s.do("share a")
	s.do("beat m join group=modern topics=t")
	s.do("join c v=3 group=old")
	for i := range s.cfg.ShareMaxSize {
		s.do(fmt.Sprintf("share m%d join group=full topics=t", i))
	}
	rackless := shareHeartbeat("g", "b", 0, "t")
	rackless.RackID = new(string)
	long := strings.Repeat("x", maxIDBytes+1)
	for _, c := range []struct {
		name string
		body *kmsg.ShareGroupHeartbeatRequest
		want *kerr.Error
	}{
		{"no member id", shareHeartbeat("g", "", 0, "t"), kerr.InvalidRequest},
		{"a long member id", shareHeartbeat("g", long, 0, "t"), kerr.InvalidRequest},
		{"no group id", shareHeartbeat("", "b", 0, "t"), kerr.InvalidRequest},
		{"an empty rack", rackless, kerr.InvalidRequest},
		{"joining without topics", shareHeartbeat("g", "b", 0), kerr.InvalidRequest},
		{"epoch -2", shareHeartbeat("g", "a", -2), kerr.InvalidRequest},
		{"a consumer group", shareHeartbeat("modern", "b", 0, "t"), kerr.GroupIDNotFound},
		{"a classic group", shareHeartbeat("old", "b", 0, "t"), kerr.GroupIDNotFound},
		{"no such group", shareHeartbeat("none", "b", 3), kerr.GroupIDNotFound},
		{"leaving no such group", shareHeartbeat("none", "b", -1), kerr.GroupIDNotFound},
		{"no such member", shareHeartbeat("g", "b", 3), kerr.UnknownMemberID},
		{"no such member leaves", shareHeartbeat("g", "b", -1), kerr.UnknownMemberID},
		{"an epoch before the previous", shareHeartbeat("g", "a", 1), kerr.FencedMemberEpoch},
		{"an epoch to come", shareHeartbeat("g", "a", 4), kerr.FencedMemberEpoch},
		{"a full group", shareHeartbeat("full", "b", 0, "t"), kerr.GroupMaxSizeReached},
		{"a member that says too much", shareHeartbeat("new", "b", 0, long), kerr.GroupMaxSizeReached},
	} {
		var got *kmsg.ShareGroupHeartbeatResponse
		before := len(s.log)
		s.send("x", c.body, func(r kmsg.Response) { got = r.(*kmsg.ShareGroupHeartbeatResponse) })
		if got == nil || got.ErrorCode != c.want.Code || got.ErrorMessage == nil || *got.ErrorMessage == "" {
			t.Errorf("%s: %+v, want %s", c.name, got, c.want.Message)
		}
		if len(s.log) > before {
			t.Errorf("%s: %d records are written", c.name, len(s.log)-before)
		}
	}
	if s.m.groups["new"] != nil {
		t.Error("a group is left of a member that did not get in")
	}
	for _, epoch := range []int32{2, 3} {
		s.send("a", shareHeartbeat("g", "a", epoch), func(r kmsg.Response) {
			if resp := r.(*kmsg.ShareGroupHeartbeatResponse); resp.ErrorCode != 0 || resp.MemberEpoch != 3 {
				t.Errorf("epoch %d, of 3: %+v", epoch, resp)
			}
		})
	}
}

// sharer is a member of a share group in the simulation.
type sharer struct {
	w     *world
	id    string
	epoch int32
}

func init() {
	simKinds = append(simKinds, addSharers)
	simDurable = append(simDurable, shareDurable)
}

func addSharers(w *world) {
	for i := range 3 {
		w.actors = append(w.actors, &sharer{w: w, id: fmt.Sprint("s", i)})
	}
	w.actors = append(w.actors, &beginner{w})
}

// beginner has share groups begin with partitions that topics got.
type beginner struct{ w *world }

func (b *beginner) act() {
	if n := len(b.w.begins); n > 0 {
		i := b.w.rand.IntN(n)
		begin := b.w.begins[i]
		b.w.begins = slices.Delete(b.w.begins, i, i+1)
		b.w.remember("begun: %+v", begin)
		b.w.apply(b.w.m.Step(b.w.now, ShareBegun(begin)))
	}
}

func (s *sharer) act() {
	body := shareHeartbeat("tasks", s.id, s.epoch)
	switch n := s.w.rand.IntN(40); {
	case s.epoch == 0 || n == 0:
		body.MemberEpoch, body.SubscribedTopicNames = 0, []string{s.w.anyTopic(), s.w.anyTopic()}
	case n == 1:
		body.MemberEpoch = -1
	case n == 2:
		body.SubscribedTopicNames = []string{s.w.anyTopic()}
	case n == 3:
		s.w.deleteSome("tasks")
		return
	}
	s.w.send(Client{ID: s.id}, body, "tasks", func(r kmsg.Response) {
		resp := r.(*kmsg.ShareGroupHeartbeatResponse)
		s.epoch = max(resp.MemberEpoch, 0)
		if resp.ErrorCode != 0 {
			s.epoch = 0
		}
	})
}

// deleteShareGroups deletes those that nobody reads with any more: they do not expire.
func (w *world) deleteShareGroups() {
	for _, id := range w.m.ids() {
		if w.m.groups[id].share == nil {
			continue
		}
		body := kmsg.NewPtrDeleteGroupsRequest()
		body.Groups = []string{id}
		w.ask(Client{ID: "admin"}, body, id, func(r kmsg.Response) {
			if code := r.(*kmsg.DeleteGroupsResponse).Groups[0].ErrorCode; code != 0 {
				w.fail("share group %s is not deleted: %s", id, result(code, ""))
			}
		})
	}
}

// shareDurable is what records have of a share group.
func shareDurable(g *group) string {
	s := g.share
	if s == nil {
		return "none"
	}
	lines := []string{fmt.Sprintf("epoch %d of %x, reads %v, begins %v", s.epoch, s.hash, s.read, s.added)}
	for _, id := range s.memberIDs() {
		m := s.members[id]
		lines = append(lines, fmt.Sprintf("%s %q %v %v: %d %d has %v", id, m.rack, m.client, m.names, m.epoch, m.previous, m.partitions))
	}
	return strings.Join(lines, "\n")
}

// A group that nobody reads with stays, since what it has done is not to be done again.
func TestShareGroupsDoNotExpire(t *testing.T) {
	s := newStage(t)
	s.do("share a join topics=t")
	s.do("share a epoch=-1")
	s.now = s.now.Add(400 * 24 * time.Hour)
	s.apply(s.m.Step(s.now, Tick{}))
	if topics, err := s.m.ShareTopics("g"); err != nil || len(topics) != 1 || len(topics[0].Partitions) != 4 {
		t.Errorf("%v, %v", topics, err)
	}
}
