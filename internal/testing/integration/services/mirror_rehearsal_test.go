//go:build ci || processes

package services_test

import (
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

const rehearsedRoutes = `
amqp_queues: [{name: work}]
policies:
  - {name: changed, pattern: ^work, definition: {message-ttl: 5000}}
  - {name: dropped, pattern: ^work, priority: 9, definition: {message-ttl: 4000}}
exchanges: [{name: events, type: direct}, {name: copies, type: fanout}]
bindings: [{source: events, queue: work, routing_key: a}, {source: events, exchange: copies}]
`

// rehearse fails over, and makes the target a standby again.
func (r *mirrorRig) rehearse() {
	r.failOver()
	for _, s := range r.status().Topics {
		_, err := r.target.Client.Admin.DeleteTopic(r.t.Context(), s.Topic)
		must(r.t, err)
	}
}

// changeRoutes changes or deletes most of rehearsedRoutes at the source.
func (r *mirrorRig) changeRoutes() {
	declareIn(r.source, `
policies: [{name: changed, pattern: ^work, definition: {message-ttl: 86400000}}, {name: dropped, absent: true}]
exchanges: [{name: events, absent: true}]`)
	declareIn(r.source, "exchanges: [{name: events, type: topic}]\nbindings: [{source: events, queue: work, routing_key: b}]")
}

func TestRehearsalLeavesNoOutdatedDefinitions(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, rehearsedRoutes+`
vhosts: [{name: prod, description: old}]
sqs_queues: [{name: filtered}, {name: unsubscribed}]
sns_topics: [{name: news, attributes: {DisplayName: old, SignatureVersion: 2}}]
sns_subscriptions:
  - {topic: news, queue: filtered, attributes: {FilterPolicy: {kind: [a]}, RawMessageDelivery: true}}
  - {topic: news, queue: unsubscribed}`)
		r.rehearse()
		r.rehearse() // a promotion that changes nothing must keep the records
		r.changeRoutes()
		declareIn(r.source, "sns_topics: [{name: news, absent: true}]")
		declareIn(r.source, `
vhosts: [{name: prod, description: new}]
sns_topics: [{name: news, attributes: {DisplayName: new}}]
sns_subscriptions: [{topic: news, queue: filtered}]`)
		must(t, write(r.source.Connect(), t, "work", 0, "waiting"))
		r.copyAll()
		before := definitionsIn(r.target)
		wantParts(t, r.promoteAlone(true, "*"), "dropped is removed", "!not applied", "!kept")
		wantParts(t, definitionsIn(r.target), before)
		wantParts(t, r.promoteAlone(false, "*"), "!not applied", "!kept", "!precedence")
		if got, want := definitionsIn(r.target), definitionsIn(r.source); got != want {
			t.Errorf("the standby has\n%s\nwant\n%s", got, want)
		}
		r.target.WantJobs("work", "waiting:1 ")
	})
}

func TestSecondPromotionKeepsWhatTheStandbyNeeds(t *testing.T) {
	for name, c := range map[string]struct{ before, after, note, kept string }{
		"set before the rehearsal": {
			before: "policies: [{name: changed, pattern: ^work, definition: {message-ttl: 5000}}]", note: "changed differs", kept: "5000",
		},
		"changed after the rehearsal": {
			after: "policies: [{name: changed, pattern: ^work, definition: {message-ttl: 7777}}]", note: "changed differs", kept: "7777",
		},
		"changed here and deleted there": {
			after: "policies: [{name: dropped, pattern: ^other, definition: {message-ttl: 7777}}]", note: "!dropped", kept: "7777",
		},
		"own binding": {after: "bindings: [{source: events, exchange: copies, routing_key: mine}]", note: "would delete the binding", kept: "mine"},
		"other queue": {after: "amqp_queues: [{name: smoke}]", note: "dropped is removed", kept: "smoke"},
		"own queue":   {after: "amqp_queues: [{name: workshop}]", note: "in use here", kept: "dropped"},
	} {
		t.Run(name, func(t *testing.T) {
			withStandby(t, func(t *testing.T, r *mirrorRig) {
				declareIn(r.source, rehearsedRoutes)
				if c.before != "" {
					declareIn(r.target, c.before)
				}
				r.rehearse()
				if c.after != "" {
					declareIn(r.target, c.after)
				}
				r.changeRoutes()
				r.copyAll()
				wantParts(t, r.promoteAlone(false, "*"), c.note)
				wantParts(t, definitionsIn(r.target), c.kept)
			})
		})
	}
}

func TestOlderStandbyReportsDefinitionsOfARehearsal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := &mirrorRig{t: t, source: startRegion(t), target: startAtLevel(t, mirrorwire.AppliedLevel-1)}
		declareIn(r.source, rehearsedRoutes)
		r.rehearse()
		r.changeRoutes()
		r.copyAll()
		wantParts(t, r.promoteAlone(false, "*"), "changed differs", "events differs")
		_, err := r.target.Client.CallMirrors(t.Context(), mirrorwire.Call{StoreApplied: []mirrorwire.Applied{{Entry: "a"}}})
		wantError(t, err, "feature level")
	})
}

func TestRecordsAndMarksOfAPromotionNeedPermissions(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("orders", 1)
		r.failOver()
		id := r.target.Node(1).Local().Image().Topic("orders").ID
		denyIn(r.target, kadm.NewACLs().Groups("foreign"), kadm.OpDelete)
		denyIn(r.target, kadm.NewACLs().Clusters(), kadm.OpAlter)
		for want, call := range map[string]*mirrorwire.Call{
			"permission":        {ReadApplied: true},
			"alter the cluster": {StoreApplied: []mirrorwire.Applied{{Entry: "a"}}},
			"foreign":           {MarkDeleted: &mirrorwire.DeletedQueue{Topic: id, Group: "foreign"}},
			"has been promoted": {MarkDeleted: &mirrorwire.DeletedQueue{Topic: id, Group: "orders"}},
		} {
			_, err := r.target.Client.CallMirrors(t.Context(), *call)
			wantError(t, err, want)
		}
	})
}

func nextTickIn(r *simrig.Rig) time.Time {
	page, err := admin.CallSchedules(r.T.Context(), r.Client, queuewire.ScheduleCall{Action: queuewire.DescribeSchedule, Name: "tick"})
	r.Must(err)
	return page.Schedules[0].Next[0]
}

func TestPromotionKeepsIntervalsAndDeletedQueues(t *testing.T) {
	for _, lost := range []bool{false, true} {
		t.Run(fmt.Sprint("lost=", lost), func(t *testing.T) {
			withStandby(t, func(t *testing.T, r *mirrorRig) {
				declareIn(r.source, `
queues: [{name: jobs}, {name: gone}, {name: gone, group: jobs}, {name: wanted}]
schedules: [{name: tick, topic: jobs, every: 2m, value: tick}]`)
				r.run(r.config())
				r.source.Pass(2 * time.Minute)
				for _, path := range []string{"gone?group=jobs", "gone", "wanted"} {
					r.source.Call(http.MethodDelete, "queues/"+path, "")
				}
				declareIn(r.target, "queues: [{name: wanted}]")
				r.awaitDefinitions("jobs")
				if lost {
					r.promoteByForce()
				} else {
					_, err := r.promote(r.config(), mirror.PromoteOptions{}, "*")
					must(t, err)
				}
				if got, want := nextTickIn(r.target), nextTickIn(r.source); !got.Equal(want) {
					t.Errorf("the next tick is at %v, want %v", got, want)
				}
				r.target.WantJobs("jobs", "tick:1 ") // the source's tick is not repeated
				for q, want := range map[admin.Queue]bool{
					{Topic: "gone", Group: "gone"}: true, {Topic: "gone", Group: "jobs"}: true, {Topic: "wanted", Group: "wanted"}: false,
				} {
					if got := catalog.WasDeleted(r.target.Node(1).Local().Image(), q); got != want {
						t.Errorf("%s is marked as deleted: %v", q, got)
					}
				}
			})
		})
	}
}

func TestLeftoverPolicyOfALiveQueueIsReported(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, rehearsedRoutes)
		r.rehearse()
		declareIn(r.target, "amqp_queues: [{name: workshop}]")
		declareIn(r.source, "policies: [{name: changed, pattern: ^work, definition: {message-ttl: 1234}}]")
		r.copyAll()
		wantParts(t, r.promoteAlone(true, "*"), "replacing it may also affect")
		for _, dryRun := range []bool{true, false} {
			promoted, err := r.promote(r.config(), mirror.PromoteOptions{DryRun: dryRun}, "*")
			must(t, err)
			wantParts(t, fmt.Sprint(promoted), "policy changed is left over")
		}
		wantParts(t, definitionsIn(r.target), "5000", "!1234")
	})
}

func TestKeptLeftoverRefusesAPromotionBeforeAnyChange(t *testing.T) {
	withStandby(t, func(t *testing.T, r *mirrorRig) {
		declareIn(r.source, rehearsedRoutes)
		r.rehearse()
		declareIn(r.target, "amqp_queues: [{name: workshop}]")
		r.changeRoutes()
		must(t, write(r.source.Connect(), t, "work", 0, "waiting"))
		r.copyAll()
		before := definitionsIn(r.target)
		_, err := r.promote(r.config(), mirror.PromoteOptions{}, "*")
		wantError(t, err, "time to live is shorter here")
		if after := definitionsIn(r.target); after != before {
			t.Errorf("the standby now has:\n%s", after)
		}
		declareIn(r.target, "amqp_queues: [{name: workshop, absent: true}]")
		_, err = r.promote(r.config(), mirror.PromoteOptions{}, "*")
		must(t, err)
	})
}
