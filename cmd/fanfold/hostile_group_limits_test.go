//go:build processes

package main

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// TestHostileGroupLimits makes as many members and groups as there may be, and
// more.
func TestHostileGroupLimits(t *testing.T) {
	t.Parallel()
	const members, groups = 10, 300
	h := newHostileGroups(t,
		"--set", fmt.Sprintf("group.max.size=%d", members),
		"--set", fmt.Sprintf("group.consumer.max.size=%d", members),
		"--set", fmt.Sprintf("group.max.groups=%d", groups))
	t.Run("members of a classic group", func(t *testing.T) { h.on(t).classicLimit(members) })
	t.Run("ids that nobody uses", func(t *testing.T) { h.on(t).idLimit(members) })
	t.Run("members of a consumer group", func(t *testing.T) { h.on(t).modernLimit(members) })
	t.Run("groups", func(t *testing.T) { h.on(t).groupLimit(groups) })
	h.served()
}

// classicLimit lets members join without being given an id first. They wait for
// the first member, who must join again as well.
func (h *hostileGroups) classicLimit(most int) {
	t := h.t
	const tooMany = 5
	first := h.enterClassic("crowd", "")
	join := joinRequest("crowd", "")
	join.Version = 3
	answers := make(chan error, most+tooMany)
	for range most + tooMany {
		c := h.dial()
		c.send(requestFrame(join))
		go func() {
			if resp, err := c.decode(join); err != nil {
				answers <- err
			} else {
				answers <- errorOf(resp)
			}
		}()
	}
	for range tooMany {
		if err := <-answers; !errors.Is(err, kerr.GroupMaxSizeReached) {
			t.Errorf("one of %d members more than there may be: %v", tooMany, err)
		}
	}
	select {
	case err := <-answers:
		t.Errorf("a member that there may be: %v", err)
	default:
	}
	if err := errorOf(first.answer(heartbeatOf("crowd", first.id, first.epoch))); !errors.Is(err, kerr.RebalanceInProgress) {
		t.Errorf("the first member goes on with %v", err)
	}
	h.unharmed()
}

func (h *hostileGroups) idLimit(most int) {
	t := h.t
	c := h.dial()
	given, refused := 0, 0
	for range 10 * most {
		switch err := errorOf(c.answer(joinRequest("ids", ""))); {
		case errors.Is(err, kerr.MemberIDRequired):
			given++
		case errors.Is(err, kerr.GroupMaxSizeReached):
			refused++
		default:
			t.Fatalf("after %d: %v", given+refused, err)
		}
	}
	if given == 0 || refused == 0 {
		t.Errorf("%d ids were given out, %d refused; a group has at most %d members", given, refused, most)
	}
	h.unharmed()
}

func (h *hostileGroups) modernLimit(most int) {
	t := h.t
	c := h.dial()
	joined := 0
	for i := range most + 5 {
		switch err := errorOf(c.answer(liveRequest("modern-crowd", fmt.Sprint("member-", i), 0))); {
		case err == nil:
			joined++
		case !errors.Is(err, kerr.GroupMaxSizeReached):
			t.Fatalf("member %d: %v", i+1, err)
		}
	}
	if joined != most {
		t.Errorf("%d members joined, there may be %d", joined, most)
	}
	if err := errorOf(c.answer(liveRequest("modern-crowd", "member-0", 0))); err != nil {
		t.Errorf("a member of the full group joins again with %v", err)
	}
	h.unharmed()
}

// groupLimit makes groups in each way until there are enough.
func (h *hostileGroups) groupLimit(most int) {
	t := h.t
	c := h.dial()
	simple := func(group string) error {
		return errorOf(c.answer(commitRequest(8, group, "", -1, attackedTopic, 0, "")))
	}
	classic := func(group string) error { return errorOf(c.answer(joinRequest(group, ""))) }
	modern := func(group string) error { return errorOf(c.answer(liveRequest(group, "m", 0))) }
	made := 0
	var names []string
	for i := range quickOr(3, 30) * most {
		name := fmt.Sprint("group-", i)
		switch err := simple(name); {
		case err == nil:
			made++
			names = append(names, name)
		case !errors.Is(err, kerr.GroupMaxSizeReached):
			t.Fatalf("group %d: %v", i, err)
		}
	}
	if made == 0 || made > most {
		t.Fatalf("%d groups were made, there may be %d", made, most)
	}
	for what, ask := range map[string]func(string) error{"of the classic protocol": classic, "of the consumer protocol": modern, "of offsets": simple} {
		if err := ask("one-more"); !errors.Is(err, kerr.GroupMaxSizeReached) {
			t.Errorf("one more group %s: %v", what, err)
		}
	}
	if err := simple(names[0]); err != nil {
		t.Errorf("a group that is there: %v", err)
	}
	list := h.dial().answer(kmsg.NewPtrListGroupsRequest()).(*kmsg.ListGroupsResponse)
	if len(list.Groups) > most || !slices.ContainsFunc(list.Groups, func(g kmsg.ListGroupsResponseGroup) bool { return g.Group == names[made-1] }) {
		t.Errorf("%d groups are listed, there may be %d", len(list.Groups), most)
	}
	if err := errorOf(c.answer(deleteOf(names[0]))); err != nil {
		t.Errorf("deleting a group: %v", err)
	}
	if err := simple("one-more"); err != nil {
		t.Errorf("one more group, where one was deleted: %v", err)
	}
	h.unharmed()
}

// TestHostileGroupMemory has members of whose requests little is to be kept.
func TestHostileGroupMemory(t *testing.T) {
	longtest.FromCI(t, "it sends hundreds of megabytes")
	t.Parallel()
	h := newHostileGroups(t)
	const size = 14 << 20
	n := quickOr(16, 60)
	each := func(what string, most int64, attack func(h *hostileGroups, i int)) {
		t.Run(what, func(t *testing.T) {
			h := h.on(t)
			h.bounded(fmt.Sprintf("%d times %s", n, what), most, func() {
				for i := range n {
					attack(h, i)
				}
				h.served()
			})
			h.unharmed()
		})
	}
	join := func(group, id string) *kmsg.JoinGroupRequest {
		req := joinRequest(group, id)
		req.UnknownTags.Set(100, make([]byte, size))
		return req
	}
	each("14 MB that nobody knows", 96<<20, func(h *hostileGroups, i int) {
		req := join(fmt.Sprint("tags-", i), "")
		req.InstanceID = kmsg.StringPtr("i")
		if err := errorOf(h.dial().answer(req)); err != nil {
			h.t.Errorf("%v", err)
		}
	})
	each("14 MB of one protocol again and again", 96<<20, func(h *hostileGroups, i int) {
		req := joinRequest(fmt.Sprint("protocols-", i), "")
		req.InstanceID = kmsg.StringPtr("i")
		for range size >> 16 {
			req.Protocols = append(req.Protocols, kmsg.JoinGroupRequestProtocol{Name: "range", Metadata: make([]byte, 1<<16)})
		}
		if err := errorOf(h.dial().answer(req)); err != nil {
			h.t.Errorf("%v", err)
		}
	})
	each("14 MB for strangers", 96<<20, func(h *hostileGroups, i int) {
		m := h.enterClassic(fmt.Sprint("assignments-", i), "")
		again := m.answer(joinRequest(m.group, m.id)).(*kmsg.JoinGroupResponse)
		sync := syncRequest(m.group, m.id, again.Generation,
			kmsg.SyncGroupRequestGroupAssignment{MemberID: m.id, MemberAssignment: []byte("mine")},
			kmsg.SyncGroupRequestGroupAssignment{MemberID: "a-stranger", MemberAssignment: make([]byte, size)})
		if err := errorOf(m.answer(sync)); err != nil {
			h.t.Errorf("%v", err)
		}
	})
	// Followers wait for their leader, who sends no assignment.
	each("14 MB of followers that wait", 96<<20, func(h *hostileGroups, i int) {
		group := fmt.Sprint("followers-", i)
		leader := h.enterClassic(group, "")
		join := joinRequest(group, "")
		follower := h.dial()
		join.MemberID = follower.answer(join).(*kmsg.JoinGroupResponse).MemberID
		follower.send(requestFrame(join))
		for again := joinRequest(group, leader.id); ; {
			// The first may be there before the second.
			if resp := leader.answer(again).(*kmsg.JoinGroupResponse); resp.Generation > leader.epoch && len(resp.Members) == 2 {
				break
			}
		}
		resp, err := follower.decode(join)
		if err != nil {
			h.t.Fatal(err)
		}
		follower.send(requestFrame(syncRequest(group, join.MemberID, resp.(*kmsg.JoinGroupResponse).Generation,
			kmsg.SyncGroupRequestGroupAssignment{MemberID: "a-stranger", MemberAssignment: make([]byte, size)})))
	})
	// They join a group whose first member does not come back: all wait.
	h.enterClassic("waiting", "")
	each("14 MB that wait", 96<<20, func(h *hostileGroups, _ int) {
		c := h.dial()
		first := c.answer(joinRequest("waiting", "")).(*kmsg.JoinGroupResponse)
		c.send(requestFrame(join("waiting", first.MemberID)))
	})
}
