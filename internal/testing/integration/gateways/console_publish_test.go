//go:build ci || processes

package gateways_test

import (
	"fmt"
	"testing"

	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

func TestPublishingAgainKeepsTheOrderOfHeadersAndWarnsOfDuplicates(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	q, b := site.queueCalled("once-more"), site.browser("admin")
	q.send(queueapi.Message{Value: []byte("x"), Headers: []queueapi.Header{{Key: []byte("binary"), Value: []byte{0, 255}}, {Key: []byte("ce_id"), Value: []byte("1")}}})
	const again = "/topic/publish?name=once-more&partition=0&offset=0"
	b.get(again).want(200, "drops duplicates", "change the header <code>ce_id</code>")
	b.post(again, "value", "x", "headers", "ce_id=2").want(200)
	r, err := jobs.ReadRecord(t.Context(), site.admin.Cluster(), q.Topic, 0, 1)
	must(t, err)
	if len(r.Headers) != 2 || r.Headers[0].Key != "binary" {
		t.Errorf("the headers are %q", r.Headers)
	}
}

func TestPublishingAgainKeepsTheTypesOfAMQPHeaders(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	q, b := site.queueCalled("typed"), site.browser("admin")
	const rest = "n=7\nzip=01234\namqp.types=SIS\namqp.routing-key=typed"
	b.post("/topic/publish", "to", q.Topic, "headers", "first=x\n"+rest).want(200)
	offset := 0
	for edited, types := range map[string]string{rest: "IS", "new=1\nfirst=x\n" + rest: "SSIS", "n=7\namqp.types=l\namqp.routing-key=typed": "l"} {
		b.post("/topic/publish?name=typed&partition=0&offset=0", "headers", edited).want(200)
		offset++
		b.get(fmt.Sprint("/record?topic=typed&partition=0&offset=", offset)).want(200, "amqp.types:</span> "+types+"</li>")
	}
}
