//go:build ci || processes

package gateways_test

import (
	"html"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

func TestConsoleShowsTheHistoryOfAJob(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	q, b := site.queueCalled("pay"), site.browser("admin")
	q.send(queueapi.Message{Value: []byte("order 17")})
	b.get("/job?name=pay:0:0").want(200, "!job-attempts")

	const markup = `</pre><img src=x onerror="alert(1)">`
	failure := queuewire.JobError{Type: "<b>Declined</b>", Message: "\x1b[2J\u202e" + strings.Repeat("x", 5000), Stack: "charge()\n" + markup}
	_, err := site.Queues.Settle(t.Context(), superUser, q.Queue, q.take(1), queueapi.Outcome{Verdict: queueapi.Release, Time: queueapi.NoDelay, Error: failure})
	must(t, err)
	asText := []string{
		html.EscapeString(failure.Type), html.EscapeString(markup), `\u001b[2J\u202exxx`, "xxx […] xxx", "<summary>Stack trace</summary>",
		"!" + failure.Type, "!" + markup, "!\x1b", "!\u202e",
	}
	b.get("/job?name=pay:0:0").want(200, asText...).want(200, ">failed<")

	q.reject(1, "no such card")
	dead := b.get("/job?name=pay:0:0").want(200, asText...).want(200, ">rejected<", "no such card", "!redriven")
	b.get(dead.find(`data-live="(/record/body[^"]*)"`)).want(200, queuewire.DeadTopic, "!"+queuewire.DeadHistory)
	b.get("/record?topic=dlq.pay&partition=0&offset=0").want(200, queuewire.DeadHistory)
	b.get("/topic/publish?name=dlq.pay&partition=0&offset=0").want(200, queuewire.DeadTopic, "!"+queuewire.DeadHistory)

	b.change("pay:0:0", "retry").want(200, "will be retried")
	q.take(1)
	b.get("/job?name=pay:0:0").want(200).find(`(?s)(>failed<.*>rejected<.*was then redriven.*>running<)`)
}
