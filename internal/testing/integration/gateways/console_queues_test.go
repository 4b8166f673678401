//go:build ci || processes

package gateways_test

import (
	"fmt"
	"html"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// testQueue is a queue with a worker that the test controls.
type testQueue struct {
	queueapi.Queue
	t *testing.T
	n *console
}

func (n *console) makeQueue(spec queuewire.Spec) testQueue {
	n.t.Helper()
	_, err := n.Queues.Create(n.t.Context(), superUser, spec)
	must(n.t, err)
	return testQueue{spec.Queue, n.t, n}
}

func (n *console) queueCalled(name string) testQueue {
	n.t.Helper()
	return n.makeQueue(queuewire.Spec{Queue: queueapi.Queue{Topic: name, Group: name}})
}

func (q testQueue) path(path string, more ...string) string {
	query := url.Values{"topic": {q.Topic}, "group": {q.Group}}
	for pair := range slices.Chunk(more, 2) {
		query.Add(pair[0], pair[1])
	}
	return path + "?" + query.Encode()
}

func (q testQueue) send(messages ...queueapi.Message) {
	q.t.Helper()
	for some := range slices.Chunk(messages, queueapi.MaxBatch) {
		_, err := q.n.Queues.Publish(q.t.Context(), superUser, q.Topic, some)
		must(q.t, err)
	}
}

// publish publishes jobs with the values "job 0." and so on.
func (q testQueue) publish(n int) {
	q.t.Helper()
	messages := make([]queueapi.Message, n)
	for i := range messages {
		messages[i].Value = fmt.Appendf(nil, "job %d.", i)
	}
	q.send(messages...)
}

func (q testQueue) take(n int) (receipts []string) {
	q.t.Helper()
	for len(receipts) < n {
		jobs, err := q.n.Queues.Take(q.t.Context(), superUser, q.Queue, queueapi.Take{Max: min(n-len(receipts), queueapi.MaxBatch), Wait: 5 * time.Second, Visibility: time.Hour})
		must(q.t, err)
		for i := range jobs {
			receipts = append(receipts, jobs[i].Receipt)
		}
	}
	return receipts
}

// reject makes the next jobs dead letters.
func (q testQueue) reject(n int, reason string) {
	q.t.Helper()
	for receipts := range slices.Chunk(q.take(n), queueapi.MaxBatch) {
		_, err := q.n.Queues.Settle(q.t.Context(), superUser, q.Queue, receipts, queueapi.Outcome{Verdict: queueapi.Reject, Reason: reason})
		must(q.t, err)
	}
	eventually(q.t, "the dead letters are written", func() bool { return q.counts().Dead == 0 })
}

func (q testQueue) counts() queueapi.Counts {
	q.t.Helper()
	counts, err := q.n.Queues.Count(q.t.Context(), superUser, q.Queue)
	must(q.t, err)
	return counts
}

func (q testQueue) wantReady(n int64) {
	q.t.Helper()
	if got := q.counts().Ready; got != n {
		q.t.Errorf("%s has %d ready jobs, not %d", q.Queue, got, n)
	}
}

// find returns the first part of the body that is in the brackets of an expression.
func (a page) find(expression string) string {
	a.t.Helper()
	found := regexp.MustCompile(expression).FindStringSubmatch(a.body)
	if found == nil {
		a.t.Fatalf("%s: %s is missing in %s", a.request, expression, a.body)
	}
	return html.UnescapeString(found[1])
}

// dialogOf returns the address of the dialog that a button opens.
func (a page) dialogOf(id string) string {
	a.t.Helper()
	return a.find(`id="` + id + `"[^>]* hx-get="([^"]*)"`)
}

// agree submits a dialog, waits until its action is finished, and returns the last answer.
func (v *visitor) agree(dialog page) page {
	v.t.Helper()
	var fields []string
	for _, field := range regexp.MustCompile(`type="hidden" name="([^"]*)" value="([^"]*)"`).FindAllStringSubmatch(dialog.body, -1) {
		fields = append(fields, field[1], html.UnescapeString(field[2]))
	}
	return v.finished(v.post(dialog.find(`hx-post="([^"]*)"`), fields...))
}

// finished follows the progress of an action, if the answer shows one, and returns its result.
func (v *visitor) finished(a page) page {
	v.t.Helper()
	if !strings.Contains(a.body, "/task/progress") {
		return a
	}
	progress := a.find(`data-live="([^"]*)"`)
	eventually(v.t, "the action is finished", func() bool {
		a = v.get(progress)
		return a.status != http.StatusOK || a.header.Get("Fanfold-Finished") != ""
	})
	return a
}

func TestFromTheOverviewToADeadJobAndBack(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	q, b := site.queueCalled("story"), site.user("story-operator", "all topic story", "all group story", "all topic dlq.story", "all group dlq.story")
	q.publish(3)
	q.reject(1, "SMTP 550: no such user")
	list := b.get("/overview/health").want(200, "it has 1 dead job", "!Nothing is stuck", "!Node 1").find(`href="(/jobs[^"]*)"`)
	b.get("/queues").want(200, "story", "dead jobs", "!dlq.story", "1 queue")
	job := b.get(b.get(list).want(200, "SMTP 550", "job 0.", "!job 1.").find(`href="(/job\?[^"]*)"`)).want(200, "Why it failed", "SMTP 550: no such user")
	dialog := b.get(job.find(`hx-get="(/job/change\?action=retry[^"]*)"`)).want(200, "Retry job story:0:0?")
	if next := b.agree(dialog).want(200, "Job story:0:0 will be retried.").header.Get("Fanfold-Done"); "GET "+next != job.request {
		t.Errorf("the browser goes to %s", next)
	}
	q.wantReady(3)
	b.get(list).want(200, "There are no dead jobs")
	b.get(strings.TrimPrefix(job.request, "GET ")).want(200, "ready", "!Why it failed").find(`(?s)id="job-attempts".*(SMTP 550).*was then redriven`)
	b.get(q.path("/job", "state", "dead", "job", "0-0")).want(404, "This job is no longer dead")
	log, err := os.ReadFile(site.audit)
	must(t, err)
	if !regexp.MustCompile(`(?m)^.*story-operator.*ChangeJob.*retry story:0:0.*$`).Match(log) || !strings.Contains(string(log), "CONSOLE") {
		t.Errorf("the audit log has no line for the redrive:\n%s", log)
	}
}

func TestJobsByState(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	q := site.makeQueue(queuewire.Spec{Queue: queueapi.Queue{Topic: "states", Group: "states"}, Configs: map[string]string{setting.Order: "key", setting.Delays: "true"}})
	q.send(queueapi.Message{Key: []byte("a"), Value: []byte("is taken")}, queueapi.Message{Key: []byte("a"), Value: []byte("is behind")},
		queueapi.Message{Value: []byte("is for later"), Delay: time.Hour})
	q.take(1)
	q.send(queueapi.Message{Value: []byte("is free"), Headers: []queueapi.Header{{Key: []byte("trace"), Value: []byte("abc123")}}})
	b := site.browser("admin")
	b.get(q.path("/jobs", "state", "locked")).want(200, "is taken", "(TEST, admin at ", "<time", "!is behind", "!Delete selected")
	b.get(q.path("/jobs", "state", "blocked")).want(200, "is behind", "an earlier job with its key", "!is taken")
	b.get(q.path("/jobs", "state", "delayed")).want(200, "is for later", "Delayed until", "!is free")
	b.get(q.path("/jobs", "state", "ready", "q", "header:ABC")).want(200, "is free", "a free worker")
	b.get(q.path("/jobs", "state", "ready", "q", "key:abc")).want(200, "No ready job matches")
	b.get(q.path("/job", "state", "delayed", "job", "0-2")).want(200, "Job states:0:2")
	b.get(q.path("/queue")).want(200, "Earlier jobs with the same key block 1 job", "!fanfold queue peek")
	b.get(q.path("/jobs/download", "state", "ready")).want(200, `"value":"is free"`, "!is behind")
	if n := q.counts(); n.Ready != 1 || n.Locked != 1 {
		t.Errorf("looking has changed the counts to %+v", n)
	}
	for _, wrong := range [][]string{{"state", "gone"}, {"state", "ready", "q", "/(/"}, {"state", "ready", "after", "x"}, {"state", "ready", "job", "0--1"}} {
		b.get(q.path("/jobs", wrong...)).want(400)
	}
	b.post(q.path("/jobs/delete"), "state", "locked", "job", "0-0").want(400)
	b.post(q.path("/jobs/redrive"), "state", "ready", "job", "0-3").want(400)
	b.post(q.path("/jobs/delete"), "state", "ready").want(400, "Select some jobs")
	b.post(q.path("/jobs/delete"), "state", "ready", "all", "1").want(400)
	b.finished(b.post(q.path("/jobs/delete"), "state", "ready", "job", "0-2", "job", "7-0", "total", "1")).want(200, "0 jobs deleted", "changed state")
	b.get("/queue?topic=missing").want(404, `There is no queue "missing"`)
}

// Every second job is delayed, so each is a run of its own.
func TestPagesOfJobsHaveEachOnce(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	q := site.makeQueue(queuewire.Spec{Queue: queueapi.Queue{Topic: "pages", Group: "pages"}, Partitions: 2, Configs: map[string]string{setting.Delays: "true"}})
	messages := make([]queueapi.Message, 260)
	for i := range messages {
		messages[i] = queueapi.Message{Value: []byte("x"), Delay: time.Duration(i%2) * time.Hour, Partition: new(int32(i / 200))}
	}
	q.send(messages...)
	q.counts() // it reads the delays
	b, rows := site.browser("admin"), regexp.MustCompile(`id="job-\d+-\d+"`)
	follow := func(a page, link string) (last page, seen []string) {
		for {
			if seen = append(seen, rows.FindAllString(a.want(200).body, -1)...); !strings.Contains(a.body, link) {
				return a, slices.Sorted(slices.Values(seen))
			}
			a = b.get(a.find(link + ` href="([^"]*)"`))
		}
	}
	last, forward := follow(b.get(q.path("/jobs", "state", "delayed")), `rel="next"`)
	if _, backward := follow(last, `rel="prev"`); !slices.Equal(forward, backward) || len(forward) != 130 || len(slices.Compact(forward)) != 130 {
		t.Errorf("forward there are %d jobs, and backward %d", len(forward), len(backward))
	}
}

func TestActionsOnSomeAndAllThatMatch(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	q, b := site.queueCalled("actions"), site.browser("admin")
	neighbour := site.makeQueue(queuewire.Spec{Queue: queueapi.Queue{Topic: "actions", Group: "actions-neighbour"}})
	q.publish(130)
	q.reject(120, "timeout")
	q.reject(9, "declined")
	neighbour.reject(2, "timeout") // into the same topic

	shown := b.get(q.path("/jobs", "state", "dead", "q", "error:timeout")).want(200, "!declined")
	q.reject(1, "timeout") // after the page was shown
	b.agree(b.get(shown.dialogOf("redrive-all")).want(200, "Redrive 120 dead jobs of queue actions?")).want(200, "120 jobs redriven.")
	q.wantReady(120)
	neighbour.wantReady(128)

	b.agree(b.get(q.path("/jobs/delete", "state", "dead", "job", "0-120", "job", "0-122", "job", "0-129")).want(200, "Delete 2 dead jobs")).want(200, "2 jobs deleted.")
	shown = b.get(q.path("/jobs", "state", "dead")).want(200, "8 of 8 jobs", "job 121.", "!job 122.")
	b.agree(b.get(shown.dialogOf("delete-all"))).want(200, "8 jobs deleted.")
	b.get(neighbour.path("/jobs", "state", "dead")).want(200, "2 of 2 jobs")

	shown = b.get(q.path("/jobs", "state", "ready", "q", `/job\s1\d\./`))
	b.agree(b.get(shown.dialogOf("delete-all")).want(200, "Delete 10 ready jobs")).want(200, "10 jobs deleted.")
	q.wantReady(110)

	question := b.get(q.path("/queue/purge")).want(200, "Purge 110 jobs from queue actions?")
	q.publish(1)
	b.agree(question).want(200, "was purged", "110 jobs removed.")
	q.wantReady(1)
	neighbour.wantReady(129)
}

func TestPauseAndSettings(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	b := site.browser("admin")
	b.post("/queue/create", "topic", "settings").want(200, "was created")
	b.post("/queue/create", "topic", "settings").want(409, "already exists")
	b.post("/queue/create", "topic", "no/name").want(400)
	b.post("/queue/pause?topic=settings").want(200, "is paused")
	b.get("/queue?topic=settings").want(200, "It is paused", "Resume", "!Pause<")
	b.post("/queue/resume?topic=settings").want(200)
	b.get("/queue?topic=settings").want(200, "Pause<", "!It is paused")

	const lock = "/queue/setting?topic=settings&config=share.record.lock.duration.ms"
	b.post(lock, "value", "2m").want(200)
	b.get("/queue/settings?topic=settings").want(200, "Visibility timeout", "120000 (2m)")
	b.get("/queue/settings?topic=settings&q=fanfold.length.max.bytes").want(200, "Maximum size", "no limit")
	b.post(lock, "value", "soon").want(400)
	b.post(lock, "value", "1ms").want(400)
	b.get(lock).want(200, `value="120000"`, "reset=1")
	b.post(lock + "&reset=1").want(200)
	b.get(lock).want(200, `value="30000"`, "!reset=1")
	b.post("/queue/setting?topic=settings&config=nothing", "value", "1").want(400)
}

func TestCountsPayloadsAndChangesAreThreeRights(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	q := site.queueCalled("fenced")
	q.publish(2)
	q.reject(1, "secret reason")
	outsider := site.user("queue-outsider")
	counter := site.user("queue-counter", "describe topic fenced", "describe group fenced")
	worker := site.user("queue-worker", "read topic fenced", "read group fenced", "describe-configs group fenced", "read topic dlq.fenced", "read group dlq.fenced")

	for _, list := range []string{"/queues", "/overview/health", "/routes"} {
		outsider.get(list).want(200, "!fenced")
	}
	for _, path := range []string{"/queue", "/jobs", "/jobs/download", "/queue/settings", "/charts", "/fanout"} {
		outsider.get(q.path(path, "state", "ready")).want(403)
	}
	counter.get("/queues").want(200, "fenced", "!/jobs?")
	counter.get(q.path("/queue")).want(200, "Dead jobs are not counted", "!Purge", "!Pause", "!Publish", "!no dead-letter topic")
	counter.get(q.path("/jobs/search", "q", "job")).want(403, "!job 1.", "!secret reason")
	for _, path := range []string{"/jobs", "/jobs/download", "/job"} {
		counter.get(q.path(path, "state", "ready", "job", "0-1")).want(403, "!job 1.")
		counter.get(q.path(path, "state", "dead", "job", "0-0")).want(403, "!secret reason")
	}
	worker.get(q.path("/jobs", "state", "dead")).want(200, "secret reason", "!Redrive", "!Delete")
	for _, b := range []*visitor{outsider, counter, worker} {
		for _, action := range []string{"/queue/purge", "/queue/pause", "/queue/setting", "/jobs/delete", "/jobs/redrive"} {
			b.post(q.path(action), "state", "dead", "all", "1", "ends", "9", "config", "fanfold.paused", "value", "true").want(403)
		}
		b.post("/job/change?name=fenced:0:1", "action", "cancel").want(403)
	}
	worker.post("/queue/create", "topic", "fenced-too").want(403)
	q.wantReady(1)
}

func TestWhatUsersStoredStaysText(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	const evil = `"><script>alert(1)</script>`
	q, b := site.makeQueue(queuewire.Spec{Queue: queueapi.Queue{Topic: "escaping", Group: evil}}), site.browser("admin")
	job := queueapi.Message{Key: []byte(evil), Value: []byte(evil)}
	q.send(job, job, queueapi.Message{Value: []byte("\xff\x00")})
	q.reject(1, evil)
	for _, path := range []string{
		"/queues?q=escaping", q.path("/queue"), q.path("/queue/settings"), q.path("/queue/purge"), q.path("/fanout"), q.path("/jobs", "state", "ready"),
		q.path("/jobs", "state", "dead", "q", "<script>"), q.path("/job", "state", "dead", "job", "0-0"), q.path("/jobs/delete", "state", "dead", "job", "0-0"),
		q.path("/jobs/search", "q", "<script>"), q.path("/job/change", "name", "escaping:0:0", "action", "edit"),
	} {
		b.get(path).want(200, evil, "!<script>")
	}
	site.user("escaper", "describe topic escaping", "describe group "+evil).get("/queues").want(200, evil, "!<script>")
}

func TestFanOutAndCharts(t *testing.T) {
	t.Parallel()
	n := startConsole(t, map[string]string{"sqs.listener": "127.0.0.1:0"})
	b, aws := n.visitor(), &visitor{t: t, url: fmt.Sprint("http://", n.SQS.Addr())}
	billing := n.makeQueue(queuewire.Spec{Queue: queueapi.Queue{Topic: "orders", Group: "orders"}})
	n.makeQueue(queuewire.Spec{Queue: queueapi.Queue{Topic: "audit", Group: "audit"}}).publish(7)
	n.Broker.Queues(queue.Internal{}).Adviser.Look()
	billing.publish(42)
	must(t, n.admin.Admin.CommitAllOffsets(t.Context(), "analytics", offsetAt("orders", 12)))
	for _, target := range []string{"orders", "audit"} {
		_, err := n.Exchanges.Bind(t.Context(), superUser, amqp.Binding{VirtualHost: "/", Source: "amq.topic", Destination: target, Key: target + ".#"}, false)
		must(t, err)
	}
	form := aws.with("Content-Type", "application/x-www-form-urlencoded")
	arn := form.send(http.MethodPost, "/", "Version=2010-03-31&Action=CreateTopic&Name=events").want(200).find(`<TopicArn>([^<]*)`)
	form.send(http.MethodPost, "/", "Version=2010-03-31&Action=Subscribe&Protocol=sqs&TopicArn="+arn+"&Endpoint="+strings.NewReplacer(":sns:", ":sqs:", "events", "orders").Replace(arn)).want(200)

	b.get("/fanout?topic=orders").want(200, "analytics", `value="30"`, `value="42"`, "AMQP topic exchange", "audit.#", `value="7"`, "SNS topic", "events")
	b.get("/routes?q=sns").want(200, "events", `value="42"`, "!amq.topic")

	n.Broker.Queues(queue.Internal{}).Adviser.Look()
	b.get("/").want(200, "Jobs ready <span>49</span>", "Consumer lag <span>30</span>", "!are missing")
	b.get("/queue?topic=orders").want(200, "Ready <span>42</span>", "Start 1 consumer")
	b.get("/charts?group=analytics").want(200, "Lag <span>30</span>")
	b.get("/overview/health").want(200, "it has 42 jobs ready, and no worker")
}

func offsetAt(topic string, at int64) (offsets kadm.Offsets) {
	offsets.AddOffset(topic, 0, at, -1)
	return offsets
}

// A list of 5,000 queues names more groups than one request may have.
func TestLookingAtThousandsOfGroups(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	q, groups := site.queueCalled("last-of-many"), make([]string, 5001)
	for i := range groups {
		groups[i] = fmt.Sprint("absent-", i)
	}
	groups[len(groups)-1] = q.Group
	found, err := admin.LookAtGroups(t.Context(), site.admin, groups...)
	if err != nil || len(found[q.Queue]) != 1 {
		t.Errorf("found %v, %v", found, err)
	}
}

func TestQueueWithoutATopic(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	q, b := site.queueCalled("orphan"), site.browser("admin")
	_, err := q.n.admin.Admin.DeleteTopic(t.Context(), q.Topic)
	must(t, err)
	for _, path := range []string{"/queues?q=orphan", q.path("/queue"), q.path("/queue/settings")} {
		b.get(path).want(200, "without a topic")
	}
}

func TestLongListOfQueues(t *testing.T) {
	t.Parallel()
	n := startConsole(t, map[string]string{})
	var last testQueue
	for i := range 200 {
		last = n.makeQueue(queuewire.Spec{Queue: queueapi.Queue{Topic: "many", Group: fmt.Sprintf("g%03d", i)}})
	}
	last.publish(3)
	n.visitor().get("/queues?page=4").want(200, "g150", "g199", "!g149", "has 3 jobs ready", "by-name")
	n.visitor().get("/queues?sort=status").want(200, "has 3 jobs ready", "!by-name")
}

func TestConsoleAsksBeforeASettingRemovesJobs(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	b, q := site.browser("admin"), site.queueCalled("shortened")
	q.publish(4)
	change := q.path("/queue/setting")
	b.post(change, "config", setting.Overflow, "value", "drop-oldest").want(200, "was changed")
	b.post(change, "config", setting.MaxJobs, "value", "0").want(200, "Remove 4 jobs?", `name="sure"`, `value="0"`)
	b.post(change, "config", setting.MaxJobs, "value", "4").want(200, "was changed")
	b.post("/topic/grow?name=shortened", "partitions", "2").want(200, "although it removes 2 jobs?")
	b.post(change, "config", setting.MaxJobs, "value", "0", "sure", "yes").want(200, "That removes 4 jobs.")

	b.post(change, "config", setting.Spare, "value", "false").want(200, "was changed")
	const retention = "/topic/config?name=shortened&config=retention.bytes"
	b.post(retention, "value", "0").want(200, "Remove 4 records?")
	b.post(retention, "value", "0", "sure", "yes").want(200, "It was -1")
}

func TestConsoleAsksBeforeItEndsAStream(t *testing.T) {
	t.Parallel()
	site := startSecuredConsole(t)
	stream := amqp.Queue{VirtualHost: "/", Name: "grown-stream", Durable: true, Arguments: amqp.Table{"x-queue-type": "stream"}}
	_, err := site.Exchanges.DeclareQueue(t.Context(), superUser, stream, false)
	must(t, err)
	b := site.browser("admin")
	b.post("/topic/grow?name=grown-stream", "partitions", "2").want(200, "cannot be undone?", "is a stream")
	b.post("/topic/grow?name=grown-stream", "partitions", "2", "sure", "yes").want(200, "2 partitions")
}

func TestConsoleAsksBeforeJobsRunEarly(t *testing.T) {
	site := startSecuredConsole(t)
	b, q := site.browser("admin"), site.queueCalled("hurried")
	q.send(queueapi.Message{Delay: time.Hour}, queueapi.Message{})
	change := q.path("/queue/setting")
	b.post(change, "config", setting.Delays, "value", "false").want(200, "Run 1 job early?", `name="sure"`)
	b.post(change, "config", setting.Delays, "value", "false", "sure", "yes").want(200, "That runs 1 job early.")
}
