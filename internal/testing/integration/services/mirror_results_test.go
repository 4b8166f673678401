//go:build ci

package services_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

func wantResult(r *simrig.Rig, offset int64, want string) {
	r.T.Helper()
	job, err := admin.CallJob(r.T.Context(), r.Client, queuewire.JobCall{Name: queuewire.JobName{Topic: "jobs", Offset: offset}, Group: "jobs"})
	r.Must(err)
	if job.Result == nil || string(job.Result.Value) != want {
		r.T.Errorf("job %d is %+v, want the result %s", offset, job, want)
	}
}

func TestResultIsCopiedBeforeItsJobIsFinished(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.Call(http.MethodPut, "queues/jobs", `{"partitions":1,"keep_results":"1h"}`)
		must(t, write(r.source.Client, t, "jobs", 0, "copied", "uncopied"))
		stop := r.run(r.config("jobs", "dlq.jobs"))
		r.awaitText("jobs", "mirror results.jobs")
		stop()
		settleNext(r.source, "ack", `,"results":[{"value":1}]`)
		r.copyAll()
		holdBack(r.source, "results.jobs")
		settleNext(r.source, "ack", `,"results":[{"value":2}]`)
		r.copyAll()
		r.promoteAlone(false, "jobs")
		settleNext(r.target, "ack", `,"results":[{"value":3}]`)
		wantResult(r.target, 0, "1")
		wantResult(r.target, 1, "3")
		if export := definitionsIn(r.target); !strings.Contains(export, "keep_results: 1h") || strings.Contains(export, "results.jobs") {
			t.Errorf("the export is:\n%s", export)
		}
	})
}
