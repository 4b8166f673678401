//go:build ci || processes

package gateways_test

import (
	"net/url"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// change presses a button on the page of a job, fills in the dialog, and agrees.
func (b *visitor) change(job, action string, fields ...string) page {
	dialog := b.get(b.get("/job?name=" + url.QueryEscape(job)).find(`hx-get="(/job/change\?action=` + action + `[^"]*)"`)).want(200)
	for pair := range slices.Chunk(fields, 2) {
		dialog.body += `<input type="hidden" name="` + pair[0] + `" value="` + pair[1] + `">`
	}
	return b.agree(dialog)
}

func TestOneJobIsFoundAndChanged(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	q, b := site.queueCalled("single"), site.browser("admin")
	q.send(queueapi.Message{Value: []byte("order 17\r\nwrong")})
	q.reject(1, "no such user")
	q.send(
		queueapi.Message{Value: []byte("order 18"), Delay: 3 * time.Hour}, queueapi.Message{Value: []byte("order 19"), Delay: time.Hour},
		queueapi.Message{Value: []byte("other"), Delay: 2 * time.Hour, ID: []byte("mine")},
	)
	wantDue := func(offsets ...string) {
		t.Helper()
		var got []string
		for _, m := range regexp.MustCompile(`id="job-0-(\d+)"`).FindAllStringSubmatch(b.get(q.path("/jobs", "state", "delayed")).want(200).body, -1) {
			got = append(got, m[1])
		}
		if !slices.Equal(got, offsets) {
			t.Errorf("the delayed jobs are %v, want %v", got, offsets)
		}
	}
	wantDue("2", "3", "1")
	b.get(q.path("/jobs/search", "q", "ORDER")).want(200, "3 found", "no such user", "single:0:0", "single:0:2", "!single:0:3")
	b.get(q.path("/jobs/search", "id", "mine")).want(200, "1 found", "single:0:3")
	b.get(q.path("/jobs/search", "q", "/(/")).want(400, "put it in quotes")

	b.change("single:0:1", "reschedule", "at", "+30m").want(200, "was rescheduled")
	b.change("single:0:1", "reschedule", "at", "soon").want(400)
	wantDue("1", "2", "3")
	b.change("single:0:2", "cancel").want(200, "was cancelled")
	b.get("/job?name=single:0:2").want(200, "finished", "!Cancel job")
	b.change("single:0:3", "run").want(200, "is due now")
	wantDue("1")

	b.change("single:0:0", "edit", "value", "order 17\nwrong").want(400, "changes nothing")
	b.change("single:0:0", "edit", "value", "order 17\nright").want(200, "will be retried, as single:0:4")
	b.get(q.path("/jobs/download", "state", "ready")).want(200, `"order 17\r\nright"`)
	b.get(q.path("/jobs", "state", "dead")).want(200, "There are no dead jobs")
	b.get("/job?name=single:0:5").want(404, "There is no job single:0:5")
}

func TestOverviewPutsMissingWorkersBeforeDeadJobs(t *testing.T) {
	t.Parallel()
	n := startConsole(t, nil)
	failing, idle := n.makeQueue(specOf("failing")), n.makeQueue(specOf("idle"))
	failing.publish(1)
	failing.reject(1, "too bad")
	idle.publish(1)
	n.visitor().get("/overview/health").want(200, "What one failure would stop", "fewer than three nodes", "<code>fanfold cluster protect</code>").find(`(?s)(no worker.*dead job)`)
}

func specOf(name string) queuewire.Spec {
	return queuewire.Spec{Queue: queueapi.Queue{Topic: name, Group: name}}
}

func TestConsoleCancelsARunningJob(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	q, b := site.queueCalled("running"), site.browser("admin")
	q.send(queueapi.Message{Value: []byte("hangs")})
	q.take(1)
	b.change("running:0:0", "cancel").want(200, "was cancelled")
	b.get("/job?name=running:0:0").want(200, "finished", "!Cancel running job")
}
