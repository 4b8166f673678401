package group

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// checkConsumer checks what a consumer group counts, who has what, and that
// nobody waits without a timer.
func checkConsumer(w *world, g *group) {
	c := g.consumer
	if c == nil {
		checkMissed(w, g)
		return
	}
	if g.classic != nil {
		w.fail("group %s is of both kinds", g.id)
	}
	checkOwners(w, g)
	checkCounts(w, g)
	if last := w.epochs[c]; c.epoch < last {
		w.fail("group %s goes back from epoch %d to %d", g.id, last, c.epoch)
	}
	w.epochs[c] = c.epoch
	isSet := func(kind timerKind, id string) bool { return w.m.timers.isSet(timerKey{kind, g.id, id}) }
	for id, member := range c.members {
		switch {
		case member.id != id || member.instanceID != "" && c.static[member.instanceID] != member:
			w.fail("group %s: member %s is known as %s", g.id, member.id, id)
		case !isSet(sessionTimer, id):
			w.fail("group %s: member %s is not watched", g.id, id)
		case member.state == memberUnrevoked && member.classic == nil && !isSet(rebalanceTimer, id):
			w.fail("group %s: member %s may keep what it should give up for ever", g.id, id)
		case member.epoch > c.assignmentEpoch, c.assignmentEpoch > c.epoch:
			w.fail("group %s: member %s is at epoch %d, the target at %d, the group at %d", g.id, id, member.epoch, c.assignmentEpoch, c.epoch)
		}
	}
	if pending := len(c.members) > 0 && c.epoch > c.assignmentEpoch; pending != isSet(assignTimer, "") {
		w.fail("group %s: epoch %d, target %d, its timer is set: %v", g.id, c.epoch, c.assignmentEpoch, !pending)
	}
}

// checkMissed finds the static members that a classic group went on without.
func checkMissed(w *world, g *group) {
	for _, a := range w.actors {
		m, ok := a.(*mover)
		if ok && m.classic && m.instance != nil && m.group == g.id && g.classic != nil && g.classic.members[m.id] != nil {
			m.missed = m.epoch < g.classic.generation && (m.phase == clientStable || m.phase == clientOut)
		}
	}
}

func checkOwners(w *world, g *group) {
	c := g.consumer
	type partition struct {
		id [16]byte
		n  int32
	}
	owner := map[partition]*consumerMember{}
	target := map[partition]string{}
	for id, member := range c.members {
		for _, set := range []partitionSet{member.assigned, member.revoking} {
			for topic, p := range set.each {
				key := partition{topic, p}
				if other := owner[key]; other != nil {
					w.fail("group %s: partition %d of %x is %s's and %s's", g.id, p, topic, other.id, id)
				}
				owner[key] = member
				if c.owner(topic, p) != member {
					w.fail("group %s: partition %d of %x is %s's, and not known to be", g.id, p, topic, id)
				}
				if since, ok := set.of(topic).epoch(p); !ok || since > member.epoch && member.epoch > 0 {
					w.fail("group %s: %s at epoch %d has partition %d since %d", g.id, id, member.epoch, p, since)
				}
			}
		}
		for topic, p := range member.target.each {
			if other := target[partition{topic, p}]; other != "" {
				w.fail("group %s: partition %d of %x is to be %s's and %s's", g.id, p, topic, other, id)
			}
			target[partition{topic, p}] = id
		}
	}
	for topic, list := range c.owners {
		for p, member := range list {
			if member != nil && owner[partition{topic, int32(p)}] != member {
				w.fail("group %s: partition %d of %x is known to be %s's, and is not", g.id, p, topic, member.id)
			}
		}
	}
	for _, a := range w.actors {
		m, ok := a.(*mover)
		if !ok || m.group != g.id || c.members[m.id] == nil || (c.members[m.id].classic != nil) != m.classic || m.missed {
			continue
		}
		for topic, partitions := range m.owned {
			t, _ := w.topics.TopicByID(topic)
			for p := range partitions {
				if p < t.Partitions() && owner[partition{topic, p}] != c.members[m.id] {
					w.fail("group %s: %s believes to have partition %d of %x", g.id, m.id, p, topic)
				}
			}
		}
	}
}

func checkCounts(w *world, g *group) {
	c := g.consumer
	bytes, classic := 0, 0
	subscribed, regexes := map[string]int{}, map[string]int{}
	names := map[*topicNames]int{}
	for _, member := range c.members {
		bytes += member.bytes()
		if member.classic != nil {
			classic++
		}
		if names[member.names]++; names[member.names] == 1 {
			for _, name := range member.names.list {
				subscribed[name]++
			}
		}
		if member.regex != "" {
			regexes[member.regex]++
		}
	}
	for text, r := range c.regexes {
		if r.members != regexes[text] || r.members == 0 || !r.resolved {
			w.fail("group %s: %d members subscribe to %q, %d are known", g.id, regexes[text], text, r.members)
		}
		for _, name := range r.topics {
			subscribed[name]++
		}
	}
	_, inAll := w.m.consumers.regexGroups[g]
	switch {
	case bytes != c.bytes, classic != c.classic, len(names) != len(c.names), len(regexes) != len(c.regexes), inAll != (len(regexes) > 0):
		w.fail("group %s counts wrong: %d %d bytes, %d %d classic, %d %d subscriptions, %d %d regexes %v", g.id,
			bytes, c.bytes, classic, c.classic, len(names), len(c.names), len(regexes), len(c.regexes), inAll)
	case !maps.Equal(subscribed, c.subscribed):
		w.fail("group %s subscribes to %v, known is %v", g.id, subscribed, c.subscribed)
	}
	for name := range c.subscribed {
		t := w.m.consumers.topics[name]
		if t == nil || t.hash != w.m.topicHash(name) {
			w.fail("group %s: topic %s is not followed", g.id, name)
		}
		if _, ok := t.groups[g]; !ok {
			w.fail("group %s: topic %s is not followed for it", g.id, name)
		}
	}
}

// consumerDurable is what records have of a consumer group.
func consumerDurable(g *group) string {
	c := g.consumer
	if c == nil {
		return "none"
	}
	lines := []string{fmt.Sprintf("epoch %d of %x, target %d at %d", c.epoch, c.hash, c.assignmentEpoch, c.assignedMillis)}
	for _, text := range sortedKeys(c.regexes) {
		lines = append(lines, fmt.Sprintf("regex %q: %v", text, c.regexes[text].topics))
	}
	for _, id := range c.memberIDs() {
		m := c.members[id]
		classic := classicUse{}
		if m.classic != nil {
			classic = *m.classic
		}
		lines = append(lines, fmt.Sprintf("%s %q %q %v %d %v %q %q %v: %d %d %d\n  has %v gives up %v shall have %v", id, m.instanceID, m.rack,
			m.client, m.rebalanceTimeout, m.names.list, m.regex, m.assignor, classic, m.epoch, m.previous, m.state,
			m.assigned, m.revoking, m.target))
	}
	return strings.Join(lines, "\n")
}

// TestConsumersSettle lets members of both protocols do anything for a while, and
// then what they should: soon each group is stable, and each partition that
// somebody subscribes to is read by one of them.
func TestConsumersSettle(t *testing.T) {
	for seed := range longtest.Size[uint64](t, 3, 20, 20) {
		w := newWorld(t, seed+1)
		for range 1000 {
			w.random()
		}
		w.remember("all behave from now on")
		var all []*mover
		instances := map[string]bool{}
		for _, a := range w.actors {
			c, ok := a.(*mover)
			if !ok || c.instance != nil && instances[c.group+*c.instance] {
				continue
			}
			if c.instance != nil {
				instances[c.group+*c.instance] = true
			}
			c.fixed = true
			all = append(all, c)
		}
		for range 120 {
			for _, c := range all {
				c.act()
				c.act()
			}
			w.advance(3 * time.Second)
		}
		for _, id := range []string{"mixed", "modern"} {
			checkSettled(w, id, all)
		}
		if t.Failed() {
			t.Fatalf("seed %d", seed+1)
		}
	}
}

func checkSettled(w *world, id string, all []*mover) {
	g := w.m.groups[id]
	if g == nil {
		w.fail("group %s does not exist", id)
	}
	if state := w.m.stateName(g); state != "Stable" {
		w.fail("group %s is %s", id, state)
	}
	readers := map[string]int{}
	want := map[string]int{}
	for _, c := range all {
		if c.group != id || c.epoch <= 0 {
			continue
		}
		names := slices.Clone(c.topics)
		if c.regex != "" {
			names = append(names, w.m.matches(c.regex)...)
		}
		for _, name := range names {
			for p := range w.topics[name].Partitions() {
				want[fmt.Sprint(name, p)] = 1
			}
		}
		for topic, partitions := range c.owned {
			t, _ := w.topics.TopicByID(topic)
			for p := range partitions {
				readers[fmt.Sprint(cmp.Or(t.Name, "deleted"), p)]++
			}
		}
	}
	if !maps.Equal(readers, want) {
		w.fail("group %s reads %v of %v", id, readers, want)
	}
}
