//go:build ci || processes

package services_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

func TestAbsentQueueWithoutALeaderDoesNotLookEmpty(t *testing.T) {
	t.Parallel()
	simrig.Run(t, simtest.Config{Seed: longtest.Seed(t), Nodes: 3, HTTP: true}, func(r *simrig.Rig) {
		r.Call(http.MethodPut, "queues/jobs", `{"partitions":1,"replicas":1}`)
		r.Call(http.MethodPost, "topics/jobs/messages", "job")
		r.Must(r.LeaderOf("jobs").Stop())
		r.Client = r.Connect()
		wanted, err := declared.Read(strings.NewReader("queues: [{name: jobs, absent: true}]"), nil)
		r.Must(err)
		plan, err := apply.To(r.Client).Plan(r.T.Context(), wanted)
		if err != nil || !strings.Contains(plan[0].Detail, "unknown number") {
			r.T.Errorf("the plan is %+v: %v", plan, err)
		}
	})
}
