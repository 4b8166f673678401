//go:build ci || processes

package services_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

// withNodeLoss runs a test for each way in which the source's nodes can be lost.
func withNodeLoss(t *testing.T, test func(t *testing.T, r *mirrorRig, lose func(node int32))) {
	for _, how := range []string{"killed", "frozen"} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := &mirrorRig{t: t, source: simrig.Start(t, nil, simtest.Config{Seed: longtest.Seed(t), Nodes: 3}), target: startRegion(t)}
				defer r.source.Mend()
				test(t, r, func(node int32) {
					if how == "killed" {
						r.source.Node(node).Kill(crashfs.DropAll, true)
					} else {
						r.source.Net.Freeze(r.source.Net.Host(int(node)))
					}
				})
			})
		})
	}
}

func TestForcedPromotionHasOneDeadlineForTheSource(t *testing.T) {
	for _, ago := range []time.Duration{0, 15 * time.Second} {
		t.Run(fmt.Sprint("lost ", ago, " ago"), func(t *testing.T) {
			withNodeLoss(t, func(t *testing.T, r *mirrorRig, lose func(int32)) {
				names := []string{"jobs", "a", "b", "c", "d"}
				for _, name := range names {
					r.source.Call(http.MethodPut, "queues/"+name, `{"partitions":1,"max_deliveries":7}`)
					must(t, write(r.source.Client, t, name, 0, "first", "second"))
				}
				settleNext(r.source, "ack", "")
				r.copyAll()
				cfg := r.config()
				lose(2)
				lose(3)
				r.target.Pass(ago)
				for _, dryRun := range []bool{true, false} {
					began := time.Now()
					promoted, err := r.promote(cfg, mirror.PromoteOptions{Force: true, DryRun: dryRun}, "*")
					must(t, err)
					if took := time.Since(began); took > cfg.Source.Timeout()/3+5*time.Second {
						t.Errorf("the promotion took %v with a timeout of %v", took, cfg.Source.Timeout())
					}
					if len(promoted) != 2*len(names) || promoted[len(promoted)-1].Queues[0].Jobs != 1 {
						t.Errorf("promoted: %+v", promoted)
					}
				}
				r.target.WantJobs("a", "first:1 second:1 ")
				wantParts(t, definitionsIn(r.target), "max_deliveries: 7")
			})
		})
	}
}

func TestLeaderlessQueuesDoNotStopOtherOffsets(t *testing.T) {
	withNodeLoss(t, func(t *testing.T, r *mirrorRig, lose func(int32)) {
		for _, name := range []string{"cheap1", "cheap2", "cheap3"} {
			_, err := r.source.Client.Admin.CreateTopic(t.Context(), 3, 1, nil, name)
			must(t, err)
			r.source.Call(http.MethodPut, "queues/"+name, `{}`)
		}
		r.source.CreateTopic("orders", 1)
		r.source.Call(http.MethodPut, "queues/jobs", `{"partitions":1}`)
		must(t, write(r.source.Client, t, "orders", 0, "a", "b"))
		must(t, write(r.source.Client, t, "jobs", 0, "finished", "open"))
		stop := r.run(r.config())
		r.awaitDefinitions("jobs")
		lose(2)
		r.awaitText("cheap1", "leader")
		r.source.Pass(15 * time.Second)
		r.source.Client = r.source.Connect()
		groups := []string{"a", "b", "c", "d", "e", "f"}
		settleNext(r.source, "ack", "")
		for offset := range int64(2) {
			for _, group := range groups {
				commitAt(r.source, group, offset+1)
			}
			r.source.Pass(20 * time.Second)
			if slices.ContainsFunc(groups, func(group string) bool { return committedAt(r.target, group).At != offset+1 }) {
				t.Errorf("offset %d is not copied: %+v", offset+1, r.status().Groups)
			}
			stop() // the second pass has a mirror that never saw the leaders
			stop = r.run(r.config())
		}
		_, err := r.promote(r.config(), mirror.PromoteOptions{}, "orders")
		must(t, err)
		if problems := r.statusOf("jobs").Problems; len(problems) > 0 {
			t.Errorf("a healthy queue has problems: %q", problems)
		}
		stop()
		r.promoteByForce()
		r.target.WantJobs("jobs", "open:1 ")
		wantParts(t, definitionsIn(r.target), "dlq.cheap1")
	})
}

// startAtLevel starts a node that stays at a feature level.
func startAtLevel(t *testing.T, level uint16) *simrig.Rig {
	r := &simrig.Rig{T: t, Nodes: 1, Cluster: simtest.New(simtest.Config{Seed: longtest.Seed(t), Nodes: 1, HTTP: true, AMQP: true})}
	t.Cleanup(r.Stop)
	r.Node(1).MaxFeatureLevel = level
	r.Mend()
	r.Client = r.Connect(kgo.DisableIdempotentWrite())
	return r
}

func (r *mirrorRig) check() *mirror.Checked {
	m, err := mirror.New(r.t.Context(), r.config())
	must(r.t, err)
	checked, err := m.Check(r.t.Context())
	must(r.t, err)
	return checked
}

func TestCopyingOnlyStartOffsetsIsReported(t *testing.T) {
	const level = queue.StateCopiesLevel
	for want, levels := range map[string][2]uint16{
		"will run again (the source":   {level - 1, level},
		"will run again (this cluster": {level, level - 1},
		"!will run again":              {level, level},
	} {
		t.Run(fmt.Sprint(levels), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := &mirrorRig{t: t, source: startAtLevel(t, levels[0]), target: startAtLevel(t, levels[1])}
				r.source.Call(http.MethodPut, "queues/jobs", `{"partitions":1}`)
				must(t, write(r.source.Client, t, "jobs", 0, "a"))
				wantParts(t, strings.Join(r.check().Notes, "\n"), want)
				stop := r.run(r.config())
				r.target.Pass(15 * time.Second)
				wantParts(t, fmt.Sprint(r.status().HasProblem(), r.status().Groups), "false", want)
				promoted, err := r.promote(r.config(), mirror.PromoteOptions{DryRun: true}, "*")
				must(t, err)
				wantParts(t, fmt.Sprint(promoted), want)

				r.source.Node(1).Kill(crashfs.DropAll, true)
				r.target.Pass(2 * time.Minute)
				stop()
				r.source.Mend()
				wantParts(t, fmt.Sprint(r.status().Groups), want)
				wantParts(t, r.promoteAlone(false, "*"), want)
			})
		})
	}
}

func TestMirrorCountsNoGapAsRecords(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.Call(http.MethodPut, "queues/jobs", `{"partitions":1}`)
		must(t, write(r.source.Client, t, "jobs", 0, "a", "b"))
		r.failOver()
		r.target.Call(http.MethodPost, "topics/jobs/messages", "c")
		r.failBack("jobs", "dlq.jobs") // the source now has a copied gap and its own
		r.target = startRegion(t)
		if got := r.check().Topics[1].Offsets; got != 3 {
			t.Errorf("the check counts %d records", got)
		}
		cfg := r.config()
		cfg.Source = r.source.Connect(append(mirror.ClientOptions(), kgo.WithHooks(slowFetches{t.Context()}))...)
		stop := r.run(cfg)
		r.target.Await("a lag is reported", func() bool { return r.statusOf("jobs").Lag > 0 })
		stop()
		if got := r.statusOf("jobs").Lag; got > 3 {
			t.Errorf("the lag is %d", got)
		}
	})
}

// With two of five nodes down, some coordinators and some stores of queue states have no leader either.
func TestLeaderlessCoordinatorsDoNotStopOtherOffsets(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		source := simtest.Config{Seed: longtest.Seed(t), Nodes: 5, Static: map[string]string{"offsets.topic.num.partitions": "5"}}
		r := &mirrorRig{t: t, source: simrig.Start(t, nil, source), target: startRegion(t)}
		defer r.source.Mend()
		_, err := r.source.Client.Admin.CreateTopic(t.Context(), 1, 5, nil, "orders")
		must(t, err)
		must(t, write(r.source.Client, t, "orders", 0, "a", "b"))
		groups := []string{"a", "b", "c", "d", "e"}
		for _, name := range groups {
			commitAt(r.source, name, 1)
			r.source.Call(http.MethodPut, "queues/jobs-"+name, `{"partitions":2}`)
		}
		r.run(r.config())
		r.awaitDefinitions("orders")
		for _, replica := range r.source.Node(1).Local().Image().Topic(queue.StateTopic).Partitions[0].Replicas[:2] {
			r.source.Node(replica.Node).Kill(crashfs.DropAll, true)
		}
		r.source.Pass(20 * time.Second)
		client := r.source.Connect()
		groups = slices.DeleteFunc(groups, func(group string) bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return client.Admin.CommitAllOffsets(ctx, group, kadm.Offsets{"orders": {0: {Topic: "orders", At: 2}}}) != nil
		})
		r.source.Pass(40 * time.Second)
		if len(groups) == 0 || slices.ContainsFunc(groups, func(group string) bool { return committedAt(r.target, group).At != 2 }) {
			t.Errorf("the offsets of %q are not copied: %+v", groups, r.status().Groups)
		}
		began := time.Now()
		r.check()
		if took := time.Since(began); took > 8*time.Second {
			t.Errorf("a check took %v, so a request has timed out", took)
		}
	})
}
