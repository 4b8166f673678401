//go:build ci || processes

package gateways_test

import (
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

// ownersRig is a pushRig with ACLs, whose queue does not push yet. Its clients are super users.
type ownersRig struct{ *pushRig }

var ownedQueue = queueapi.Queue{Topic: "jobs", Group: "jobs"}

const ownersHost = "10.9.9.9"

func withOwners(t *testing.T, nodes int, test func(ownersRig)) {
	t.Helper()
	withOwnersFrom(t, nodes, "", test)
}

// withOwnersFrom is withOwners for a cluster that starts on the disks in an archive.
func withOwnersFrom(t *testing.T, nodes int, archive string, test func(ownersRig)) {
	t.Helper()
	static := map[string]string{"log.cleaner.backoff.ms": "60000"}
	simrig.RunFrom(t, simtest.Config{Seed: longtest.Seed(t), Nodes: nodes, HTTP: true, ACLs: true, Metrics: true, Static: static}, archive, func(c *simrig.Rig) {
		r := ownersRig{&pushRig{Rig: c, api: c.NewHTTPClient(0), asked: 1, url: fmt.Sprintf("http://%s/jobs", c.EndpointHost().IP())}}
		defer r.api.Close()
		r.Client = c.Connect()
		defer r.Client.Close()
		if archive == "" {
			r.put(`"max_deliveries":1`)
		}
		test(r)
	})
}

// rulesOf returns all rights to the queue, from one host.
func (r ownersRig) rulesOf(user string) []acl.Rule {
	rules, err := admin.RulesOf([]admin.ACLWords{
		{User: user, Operations: "all", Type: "topic", Name: "jobs", Host: ownersHost},
		{User: user, Operations: "all", Type: "group", Name: "jobs", Host: ownersHost},
		{User: user, Operations: "all", Type: "topic", Name: "dlq.jobs"},
		{User: user, Operations: "all", Type: "group", Name: "dlq.jobs"},
	})
	r.Must(err)
	return rules
}

func (r ownersRig) grant(user string) queueapi.Caller {
	r.Must(admin.CreateACLs(r.T.Context(), r.Client, r.rulesOf(user)))
	r.Pass(time.Second)
	return queueapi.Caller{Principal: principal.User(user), Address: netip.MustParseAddrPort(ownersHost + ":1"), Listener: "HTTP"}
}

func (r ownersRig) revoke(user string) {
	_, err := admin.DeleteACLs(r.T.Context(), r.Client, []acl.Filter{admin.OnlyACL(r.rulesOf(user)[0])})
	r.Must(err)
	r.Pass(time.Second)
}

func (r ownersRig) limit(user, kind string, bytes float64) {
	_, err := r.Client.Admin.AlterClientQuotas(r.T.Context(), []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "user", Name: &user}}, Ops: []kadm.AlterClientQuotaOp{{Key: kind, Value: bytes}},
	}})
	r.Must(err)
}

// setPush returns the changes that are reported.
func (r ownersRig) setPush(c queueapi.Caller, p queuewire.Push) string {
	r.T.Helper()
	made, err := r.Node(r.Nodes).Queues().Create(r.T.Context(), c, queuewire.Spec{Queue: ownedQueue, Push: p})
	r.Must(err)
	return fmt.Sprint(made.Changes)
}

func (r ownersRig) schedule(c queueapi.Caller, action queuewire.ScheduleAction, name string, bytes int) queuewire.Schedule {
	r.T.Helper()
	all, err := r.Node(r.Nodes).Queues().Schedules(r.T.Context(), c, queuewire.ScheduleCall{
		Action: action, Name: name, Rules: queuewire.ScheduleRules{Topic: "jobs", Every: "1s"}, Message: queuewire.ScheduleMessage{Value: make([]byte, bytes)},
	})
	r.Must(err)
	return all.Schedules[0]
}

func (r ownersRig) has(text string, parts ...string) {
	r.T.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			r.T.Errorf("%q lacks %q", text, part)
		}
	}
}

func (r ownersRig) same(got, want any) {
	r.T.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		r.T.Errorf("got %v, want %v", got, want)
	}
}

// wantWaiting checks that a new job gets no request, and why.
func (r ownersRig) wantWaiting(why string) {
	r.T.Helper()
	before := len(r.requests())
	r.publish("waits")
	r.Pass(time.Minute)
	r.same(len(r.requests()), before)
	r.has(r.describe().Push.Problem, why, "fanfold queue create jobs --take-over-push")
	r.same(r.Gauge("fanfold_work_without_right"), r.Nodes)
}

func TestAPushHasTheRightsOfItsOwner(t *testing.T) {
	withOwners(t, 3, func(r ownersRig) {
		ctx := r.T.Context()
		r.serve(accept)
		r.Must(admin.CreateUser(ctx, r.Client, "partner", "password"))
		partner, certified := r.grant("partner"), r.grant("CN=other")
		r.setPush(partner, queuewire.Push{URL: r.url})
		r.same(r.setPush(certified, queuewire.Push{URL: r.url}), "[]")
		r.publish("first")
		r.drain(0)

		r.has(fmt.Sprint(admin.WouldStop(ctx, r.Client, admin.RightsChange{Removed: r.rulesOf("partner")[:1]})), `the push of queue "jobs"`, "User:partner")
		r.same(admin.WouldStop(ctx, r.Client, admin.RightsChange{AllRulesOf: []string{"CN=other"}, DeletedUsers: []string{"nobody"}}), "[]")
		r.revoke("partner")
		r.wantWaiting("User:partner, may not read the topic and the group from " + ownersHost)
		r.grant("partner")
		r.drain(0) // the queue allows one delivery

		r.has(fmt.Sprint(admin.WouldStop(ctx, r.Client, admin.RightsChange{DeletedUsers: []string{"partner"}})), `the push of queue "jobs"`)
		r.Must(admin.DeleteUser(ctx, r.Client, "partner"))
		r.Must(admin.CreateUser(ctx, r.Client, "partner", "another person"))
		r.Pass(time.Second)
		r.wantWaiting("User:partner, was deleted")
		r.same(r.setPush(certified, queuewire.Push{URL: r.url}), "[]")
		r.has(r.setPush(partner, queuewire.Push{URL: r.url}), "push owner User:partner (deleted) User:partner")
		r.drain(0)
		r.has(r.setPush(certified, queuewire.Push{TakeOver: true}), "push owner User:partner User:CN=other")
		r.has(r.setPush(partner, queuewire.Push{TakeOver: true}), "push owner User:CN=other User:partner")
		r.same(r.setPush(partner, queuewire.Push{TakeOver: true}), "[]")
		r.same([]any{len(r.requests()), r.describe().Push.Owner, r.Gauge("fanfold_work_without_right")}, "[3 User:partner 0]")
	})
}

func TestAnOpenPushIsSettledAfterItsRightHasEnded(t *testing.T) {
	withOwners(t, 1, func(r ownersRig) {
		r.serve(func(pushed, http.Header) int {
			r.Pass(time.Minute)
			return http.StatusOK
		})
		r.setPush(r.grant("partner"), queuewire.Push{URL: r.url})
		r.publish("slow")
		r.Await("it is posted", func() bool { return len(r.requests()) == 1 })
		r.revoke("partner")
		r.drain(0)
		r.same(len(r.requests()), 1)
	})
}

// The archive was written at feature level 10, where the user partner has set the push of the queue and the schedule old.
func TestWorkFromBeforeOwnersGoesOn(t *testing.T) {
	withOwnersFrom(t, 1, "testdata/level-10-owners.tar.gz", func(r ownersRig) {
		r.serve(accept)
		partner := r.grant("partner")
		r.same(r.setPush(partner, queuewire.Push{URL: r.url}), "[]")
		r.same(r.schedule(partner, queuewire.CreateSchedule, "old", 1).Outcome, "unchanged")
		r.has(fmt.Sprint(admin.WouldStop(r.T.Context(), r.Client, admin.RightsChange{DeletedUsers: []string{"partner"}})), "have no owner", "the cluster has 2")
		r.revoke("partner")
		before := len(r.requests())
		r.Await("more jobs are posted", func() bool { return len(r.requests()) > before+20 })
	})
}

func TestAPushKeepsToItsOwnersQuota(t *testing.T) {
	withOwners(t, 1, func(r ownersRig) {
		r.serve(accept)
		r.limit("partner", "consumer_byte_rate", 100)
		for range 80 {
			r.publish(strings.Repeat("v", 1000))
		}
		r.setPush(r.grant("partner"), queuewire.Push{URL: r.url})
		r.Pass(200 * time.Second)
		if n := len(r.requests()); n < 20 || n > 21+16 { // 210 seconds of the quota, and one take
			r.T.Errorf("%d jobs were posted", n)
		}
		r.has(r.describe().Push.Problem, "quota")
	})
}

func TestAScheduleHasTheRightsOfItsOwner(t *testing.T) {
	withOwners(t, 3, func(r ownersRig) {
		shop, other := r.grant("shop"), r.grant("other")
		describe := func() queuewire.Schedule { return r.schedule(other, queuewire.DescribeSchedule, "poll", 0) }
		fires := func() bool {
			r.Pass(10 * time.Second)
			return time.Since(describe().LastTick) < 3*time.Second
		}
		r.schedule(shop, queuewire.CreateSchedule, "poll", 1)
		r.same(r.schedule(other, queuewire.CreateSchedule, "poll", 1).Outcome, "unchanged")
		r.schedule(other, queuewire.PauseSchedule, "poll", 0)
		r.same(r.schedule(other, queuewire.ResumeSchedule, "poll", 0).Owner, "User:shop")
		r.same(fires(), true)

		r.revoke("shop")
		r.same([]any{fires(), describe().State, r.Gauge("fanfold_work_without_right")}, "[false failing 3]")
		r.has(describe().Problem, "User:shop, may not write the topic", "fanfold schedule take-over poll")
		r.grant("shop")
		r.same(fires(), true)

		r.revoke("shop")
		r.same(r.schedule(other, queuewire.TakeOverSchedule, "poll", 0).Owner, "User:other")
		r.same([]any{fires(), describe().State, describe().MissedTicks}, "[true active 0]")
		r.grant("shop")
		r.same(r.schedule(shop, queuewire.CreateSchedule, "poll", 2).Owner, "User:shop")
	})
}

func TestSchedulesKeepToTheirOwnersQuota(t *testing.T) {
	withOwners(t, 1, func(r ownersRig) {
		const bytes, quota, seconds = 10_000, 5_000, 100
		shop, other := r.grant("shop"), r.grant("other")
		r.limit("shop", "producer_byte_rate", quota)
		for n := range 10 {
			r.schedule(shop, queuewire.CreateSchedule, fmt.Sprint("greedy", n), bytes)
		}
		r.schedule(other, queuewire.CreateSchedule, "modest", 1)
		r.Pass(seconds * time.Second)

		modest, missed := r.schedule(other, queuewire.DescribeSchedule, "modest", 0), int64(0)
		r.same([]any{modest.State, modest.MissedTicks, time.Since(modest.LastTick) < 2*time.Second}, "[active 0 true]")
		problems := ""
		for n := range 10 {
			d := r.schedule(other, queuewire.DescribeSchedule, fmt.Sprint("greedy", n), 0)
			missed += d.MissedTicks
			problems += d.Problem
			r.same(r.schedule(shop, queuewire.PauseSchedule, d.Name, 0).State, "paused") // although its quota is used up
		}
		r.has(problems, "the quota of its owner is exceeded")
		allowed := int64((seconds + 10) * quota / bytes)
		if greedy := *r.describe().Ready - seconds; greedy > allowed+3 || greedy < allowed*3/4 || missed == 0 {
			r.T.Errorf("%d jobs were published, and %d ticks missed; the quota allows %d", greedy, missed, allowed)
		}
	})
}

func TestAScheduleGetsItsTurnBesideABusyProducer(t *testing.T) {
	withOwners(t, 1, func(r ownersRig) {
		const quota = 5_000
		shop, node := r.grant("shop"), r.Node(1).Queues()
		r.limit("shop", "producer_byte_rate", quota)
		r.schedule(shop, queuewire.CreateSchedule, "small", 1)
		node.ChargeWork(cluster.SchedulePrefix+"small", &queueapi.Job{Value: make([]byte, 15*quota)})
		for range 90 { // as a producer of Kafka's protocol, it is always some seconds ahead of its quota
			node.ChargeWork(cluster.SchedulePrefix+"small", &queueapi.Job{Value: make([]byte, quota)})
			r.Pass(time.Second)
		}
		d := r.schedule(shop, queuewire.DescribeSchedule, "small", 0)
		if ready := *r.describe().Ready; ready < 10 {
			r.T.Errorf("%d jobs were published: %+v", ready, d)
		}
	})
}

func TestEachWayToDefineCountsForTheCaller(t *testing.T) {
	root := startSNS(t)
	c, name := root.newUser(unique("")), unique("")
	c.grant(kadm.OpAll, "*")
	rule := kadm.NewACLs().Allow("User:" + c.key.User).AllowHosts("*").Groups("*").ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpAll)
	must(t, errOf(c.node.admin.Admin.CreateACLs(t.Context(), rule)))
	topic := c.topic("")
	c.subscribe(topic, c.queue(""))
	c.hook(topic).confirm("SubscriptionConfirmation")
	c.topic(".fifo")
	caller := queueapi.Caller{Principal: principal.User(c.key.User)}
	must(t, errOf(c.node.queues.Create(t.Context(), caller, queuewire.Spec{Queue: queueapi.Queue{Topic: name, Group: name}})))
	must(t, errOf(c.node.queues.Schedules(t.Context(), caller, queuewire.ScheduleCall{
		Action: queuewire.CreateSchedule, Name: name, Rules: queuewire.ScheduleRules{Topic: name, Every: "24h"},
	})))
	ofRoot, charged := "sns/topic/"+nameOf(root.topic("")), 0
	for key, d := range c.node.queues.Definitions().Prefix("s") {
		if key == ofRoot || key == "sns/signer" {
			c.equal(key+d.ChargedTo, key)
			continue
		}
		c.equal(key+" "+d.ChargedTo, key+" "+caller.Principal.String())
		charged++
	}
	c.equal(charged, 6)
}

func TestASubscriptionToAURLHasTheRightsOfItsOwner(t *testing.T) {
	root := startSNS(t)
	topic, partner := root.topic(""), root.newUser(unique(""))
	partner.grant(kadm.OpRead, nameOf(topic))
	h := partner.hook(topic, raw)
	subscription := h.confirm("SubscriptionConfirmation")
	again := []string{topic, "Protocol=http", "Endpoint=" + h.url}
	attributes := func() map[string]string { return root.call("GetSubscriptionAttributes", subscription).attributes() }
	reader := root.newUser(unique(""))
	reader.grant(kadm.OpRead, nameOf(topic))
	reader.call("Subscribe", again...)
	root.equal(attributes()["SubscriptionPrincipal"], "arn:aws:iam::000000000000:user/"+partner.key.User)
	partner = root.newUser(unique(""))
	partner.grant(kadm.OpAll, nameOf(topic))
	partner.call("Subscribe", again...) // before it has stopped
	root.equal(attributes()["FanfoldProblem"], "")

	root.equal(len(admin.WouldStop(t.Context(), root.node.admin, admin.RightsChange{DeletedUsers: []string{partner.key.User}})), 1)
	must(t, admin.DeleteUser(t.Context(), root.node.admin, partner.key.User))
	root.call("Publish", topic, "Message=waits")
	root.equal(strings.Contains(attributes()["FanfoldProblem"], partner.key.User+", was deleted"), true)
	queues, err := admin.FindQueues(t.Context(), root.node.admin, queuewire.List{Details: queuewire.Details{Counts: true}})
	must(t, err)
	root.equal([]any{len(queues), queues[0].Push.Problem, len(h.requests)}, []any{1, attributes()["FanfoldProblem"], 0})

	root.call("Subscribe", again...)
	root.equal(h.next(http.StatusOK).body, "waits")
	root.equal(attributes()["FanfoldProblem"]+attributes()["SubscriptionPrincipal"], "arn:aws:iam::000000000000:user/root")
}
