//go:build ci || processes

package gateways_test

import (
	"errors"
	"math"
	"net/http"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wait"
)

// The operator of shipping has all rights to the dead-letter topic that it shares with charging, and to its group.
func TestOperatorCannotDiscardDeadLettersOfOthers(t *testing.T) {
	b := startAPI(t, with(withACLs, "super.users", "User:root"), nil)
	b.SetPassword("root", "pw")
	b.SetPassword("shipper", "pw")
	b.Allow("shipper", acl.All, acl.Topic, "q", "dlq.q")
	b.Allow("shipper", acl.All, acl.Group, "shipping", "dlq.q")
	ctx, root, shipper := t.Context(), basic("root", "pw"), basic("shipper", "pw")
	holder, superUser := queueapi.Queue{Topic: "dlq.q", Group: "dlq.q"}, queueapi.Caller{Principal: principal.User("root"), Listener: "test"}
	held := func() int64 {
		n, err := b.Queues.Count(ctx, superUser, holder)
		must(t, err)
		return n.Ready
	}
	reject := func(group string) {
		q, before := queueapi.Queue{Topic: "q", Group: group}, held()
		jobs, err := b.Queues.Take(ctx, superUser, q, queueapi.Take{Max: 1, Wait: queueapi.MaxWait, Visibility: time.Hour})
		must(t, err)
		errs, err := b.Queues.Settle(ctx, superUser, q, []string{jobs[0].Receipt}, queueapi.Outcome{Verdict: queueapi.Reject})
		must(t, errors.Join(append(errs, err)...))
		for deadline := time.Now().Add(time.Minute); held() == before; {
			if time.Now().After(deadline) || !wait.For(ctx, 5*time.Millisecond) {
				t.Fatal("no dead letter is written")
			}
		}
	}
	b.want("PUT /v1/queues/q?group=charging", `{"partitions":1}`, http.StatusCreated, root...)
	b.want("PUT /v1/queues/q?group=shipping", `{}`, http.StatusCreated, shipper...)
	b.want("POST /v1/topics/q/messages", "order", http.StatusOK, root...)
	reject("charging")
	reject("shipping")

	b.want("POST /v1/queues/dlq.q/purge", "", http.StatusForbidden, shipper...)
	b.want("DELETE /v1/queues/dlq.q", "", http.StatusForbidden, shipper...)
	c, err := b.Admin.Connect(ctx, queueapi.Caller{Principal: principal.User("shipper"), Listener: "test"})
	must(t, err)
	defer c.Close()
	change := func(first, last int64, how func(*kmsg.Tags, int64)) error {
		return jobs.ChangeSpans(ctx, c.Cluster(), holder, []jobs.Span{{First: first, Last: last}}, how)
	}
	_, peeked := c.PeekJobs(ctx, queuewire.PeekJobs{Queue: queueapi.Queue{Topic: "q", Group: "charging"}, In: "dlq.q", Most: 1})
	_, purged := admin.PurgeQueue(ctx, c, holder, nil, false)
	groups, err := (&kmsg.DeleteGroupsRequest{Groups: []string{"dlq.q"}}).RequestWith(ctx, c)
	must(t, err)
	offsets, err := (&kmsg.DeleteShareGroupOffsetsRequest{GroupID: "dlq.q", Topics: []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: "dlq.q"}}}).RequestWith(ctx, c)
	must(t, err)
	for name, err := range map[string]error{
		"peek":                     peeked,
		"purge":                    purged,
		"purge of one":             change(0, 0, queuewire.GiveUp),
		"purge of both":            change(0, 1, queuewire.GiveUp),
		"purge of those that come": change(1, math.MaxInt64, queuewire.GiveUp),
		"bringing one back":        change(0, 0, queuewire.BringBack),
		"rewind":                   change(2, 0, func(*kmsg.Tags, int64) {}),
		"deleting the group":       kerr.ErrorForCode(groups.Groups[0].ErrorCode),
		"deleting its offsets":     kerr.ErrorForCode(offsets.ErrorCode),
	} {
		if !errors.Is(err, kerr.GroupAuthorizationFailed) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if n := held(); n != 2 {
		t.Fatalf("%d of 2 dead letters are left", n)
	}

	b.want("POST /v1/queues/q/redrive?group=shipping", "", http.StatusOK, shipper...)
	reject("shipping")
	b.want("POST /v1/queues/q/purge?group=shipping&dead=true", "", http.StatusOK, shipper...)
	if n := held(); n != 1 {
		t.Fatalf("%d dead letters are left, want that of charging", n)
	}
	b.Allow("shipper", acl.Delete, acl.Group, "charging")
	b.want("POST /v1/queues/dlq.q/purge", "", http.StatusOK, shipper...)
}
