//go:build ci || processes

package services_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
	"github.com/fanfold/fanfold/internal/vfs"
)

// findingsFrom returns the status, and its findings from one source.
func findingsFrom(r *simrig.Rig, source string) (*admin.Status, []finding.Finding) {
	status, err := admin.CheckCluster(r.T.Context(), r.Client)
	r.Must(err)
	return status, slices.DeleteFunc(slices.Clone(status.Findings), func(f finding.Finding) bool { return f.Source != source })
}

func TestSeverityOfAFindingDecidesWhatFails(t *testing.T) {
	t.Parallel()
	simrig.Run(t, simtest.Config{Seed: longtest.Seed(t), Nodes: 3, Metrics: true}, func(r *simrig.Rig) {
		r.Client = r.Connect()
		defer r.Client.Close()
		r.CreateTopic("orders", 1)
		r.Await("a safe cluster", func() bool {
			status, _ := findingsFrom(r, "")
			return status.Safe
		})
		for _, severity := range finding.Severities {
			r.Node(3).Local().Findings().Add(finding.Source{Name: "fan", Check: func() []finding.Finding {
				return []finding.Finding{{Severity: severity, What: "its fan is loud", Fix: "oil it"}}
			}})
			status, found := findingsFrom(r, "fan")
			if len(found) != 1 || !strings.HasPrefix(found[0].What, "node 3 ") || found[0].Fix != "oil it" || r.Gauge("fanfold_findings") != 1 {
				t.Errorf("%s: found %+v, and the metric is %v", severity, found, r.Gauge("fanfold_findings"))
			}
			healthy := severity != finding.Problem
			if status.Well != healthy || status.Safe != (healthy && severity != finding.Risk) {
				t.Errorf("%s: well is %t, and safe is %t", severity, status.Well, status.Safe)
			}
			check, err := admin.CheckStop(r.T.Context(), r.Client, 2)
			r.Must(err)
			if risks := r.Gauge("fanfold_cluster_risks"); check.CanStop != healthy || check.Safe != healthy || (risks == 0) != healthy {
				t.Errorf("%s: can-stop returns %+v, and the metric has %v risks", severity, check, risks)
			}
		}
		r.Node(3).Local().Findings().Add(finding.Source{Name: finding.Tiered, Check: func() []finding.Finding {
			return []finding.Finding{{Severity: finding.Problem, What: "the key is wrong"}}
		}})
		if check, err := admin.CheckStop(r.T.Context(), r.Client, 2); err != nil || !check.Safe {
			t.Errorf("a failing object store holds up a rolling restart: %+v, %v", check, err)
		}
		r.Must(r.Node(3).Stop())
		found, err := admin.ListFindings(r.T.Context(), r.Client)
		if err != nil || !slices.ContainsFunc(found, finding.Finding.ImpairsReplicas) {
			t.Errorf("without node 3: %+v, %v", found, err)
		}
	})
}

func TestStoppedMirrorIsOneFinding(t *testing.T) {
	withMirrors(t, 3, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("orders", 1)
		stop := r.run(r.config("orders"))
		r.target.Await("the copy", func() bool { return r.statusOf("orders").State == admin.MirrorInSync })
		if _, found := findingsFrom(r.target, finding.Mirror); len(found) > 0 {
			t.Errorf("a running mirror has %+v", found)
		}
		stop()
		r.target.Pass(31 * time.Second)
		status, found := findingsFrom(r.target, finding.Mirror)
		if !status.Safe || len(found) != 1 || !strings.Contains(found[0].What, "orders is not running") || r.target.Gauge("fanfold_findings") != 1 {
			t.Errorf("found %+v, and the metric is %v", status.Findings, r.target.Gauge("fanfold_findings"))
		}
	})
}

func TestOverdueBackupIsAFinding(t *testing.T) {
	t.Parallel()
	simrig.Run(t, simtest.Config{Seed: longtest.Seed(t), Nodes: 1}, func(r *simrig.Rig) {
		r.Client = r.Connect()
		defer r.Client.Close()
		want := func(when string, n int) {
			if status, found := findingsFrom(r, finding.Backup); len(found) != n || !status.Well {
				t.Errorf("%s: %+v", when, status.Findings)
			}
		}
		want("without a backup", 0)
		r.BackUp(newStore())
		want("after a backup", 0)
		r.Must(r.Node(1).Stop())
		r.Pass(27 * time.Hour)
		r.Mend()
		want("a day later", 1)
	})
}

// Both kinds of disk still report their free space.
func TestUnmountedAndUnwritableDisksAreFindings(t *testing.T) {
	t.Parallel()
	disks := map[int32]vfs.FS{}
	cfg := simtest.Config{Seed: longtest.Seed(t), Nodes: 3}
	cfg.Space = func(string) (total, free int64, _ error) { return 1 << 40, 1 << 39, nil }
	cfg.FS = func(node int32, disk vfs.FS) vfs.FS {
		disks[node] = disk
		return disk
	}
	simrig.Run(t, cfg, func(r *simrig.Rig) {
		r.Client = r.Connect()
		r.CreateTopic("orders", 1)
		follower := r.Node(r.LeaderOf("orders").ID%3 + 1)
		want := func(text string) {
			_, found := findingsFrom(r, finding.Disk)
			check, err := admin.CheckStop(r.T.Context(), r.Client, follower.ID%3+1)
			if err != nil || check.CanStop || len(found) != 1 || !strings.Contains(found[0].What, text) {
				r.T.Errorf("found %+v, want %q; can-stop returns %+v, %v", found, text, check, err)
			}
		}
		r.Must(disks[follower.ID].Rename("/data/fanfold.json", "/data/gone"))
		want("no longer has fanfold.json")
		r.Must(disks[follower.ID].Rename("/data/gone", "/data/fanfold.json"))
		follower.Disk().Fill()
		r.Publish("orders", 1)
		want("cannot be written")
		r.Mend()
	})
}

func TestUnwritableDeadLetterIsAFinding(t *testing.T) {
	t.Parallel()
	simrig.Run(t, simtest.Config{Seed: longtest.Seed(t), Nodes: 1, HTTP: true}, func(r *simrig.Rig) {
		r.Client = r.Connect()
		r.Call(http.MethodPut, "queues/jobs", `{"partitions":1,"ttl":"1s"}`)
		_, err := r.Client.Admin.DeleteTopics(r.T.Context(), "dlq.jobs")
		r.Must(err)
		r.Call(http.MethodPost, "topics/jobs/messages", "job")
		r.Pass(10 * time.Second)
		if status, found := findingsFrom(r, finding.DeadLetters); len(found) != 1 || !status.Well {
			r.T.Errorf("the findings are %+v", status.Findings)
		}
	})
}
