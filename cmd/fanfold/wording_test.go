//go:build ci

package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/featurelevel"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/testing/servertest"
	"github.com/fanfold/fanfold/internal/wait"
)

// releasedWordings lists the texts on which released programs act. Those programs still run against new brokers, and
// their stored data is still read. So if a row fails, restore the wording: never adapt the row.
var releasedWordings = []struct {
	name      string
	pattern   string // a regular expression for what the released program looks for
	matchedBy string
	// produce returns today's text, and its cause if it has one.
	produce func(*wordingNode) (string, queuewire.Cause)
	cause   queuewire.Cause // what programs act on from 0.8 on
}{
	{
		name: "cancelled job", pattern: `the job was cancelled`, matchedBy: "the Go library up to 0.7, for ErrCancelled", cause: queuewire.JobCancelled,
		produce: func(n *wordingNode) (string, queuewire.Cause) {
			n.acquire(`{}`)
			n.http("POST /v1/jobs/q:0:0/cancel?running=true", "")
			return n.renew()
		},
	},
	{
		name: "overrun job", pattern: `the job ran for longer than the queue's longest running time`,
		matchedBy: "the Go library up to 0.7, for ErrRanTooLong", cause: queuewire.Overran, produce: (*wordingNode).acceptOverrunJob,
	},
	{
		name: "forbidden renewal", pattern: `share\.renew\.acknowledge\.enable`, matchedBy: "the Go library up to 0.7, to keep the job", cause: queuewire.NoRenewal,
		produce: func(n *wordingNode) (string, queuewire.Cause) {
			n.acquire(`{"configs":{"share.renew.acknowledge.enable":"false"}}`)
			return n.renew()
		},
	},
	{
		name: "redrive into a full queue", pattern: `the queue is full, and would drop a waiting job`,
		matchedBy: "a redrive by a node or the command line up to 0.7", cause: queuewire.Full, produce: (*wordingNode).redriveIntoFullQueue,
	},
	{
		name: "missing topic", pattern: `^topic .*create it first$`, matchedBy: "the command line up to 0.7, for its advice", cause: queuewire.NoTopic,
		produce: func(n *wordingNode) (string, queuewire.Cause) {
			n.http("PUT /v1/queues/q", `{}`)
			return n.refusal(`{"peek":{"topic":"q","group":"q","in":"none","most":1}}`)
		},
	},
	{
		name: "paused schedule", pattern: `"schedule s is paused, which a file cannot say"}`, matchedBy: "mirror promote up to 0.7, which otherwise starts it",
		produce: func(n *wordingNode) (string, queuewire.Cause) {
			n.http("PUT /v1/queues/q", `{}`)
			n.http("PUT /v1/schedules/s", `{"topic":"q","every":"1h","message":{"value":"v"}}`)
			n.http("POST /v1/schedules/s/pause", "")
			return n.exportFor07(), ""
		},
	},
	{
		name: "paused queue", pattern: `"queue q is paused, which a file cannot say"}`, matchedBy: "mirror promote and reverse up to 0.7",
		produce: func(n *wordingNode) (string, queuewire.Cause) {
			n.http("PUT /v1/queues/q", `{"configs":{"fanfold.paused":"true"}}`)
			return n.exportFor07(), ""
		},
	},
	{
		name: "secret push", pattern: `has a push that is left out, because its URL may have a secret$`, matchedBy: "mirror promote up to 0.7, which otherwise replaces the push",
		produce: fixedText(declared.HasSecretPush.On(&declared.Queue{Name: "q"}).Text),
	},
	{
		name: "secret subscription", pattern: `^subscription news -> .*its URL may have a secret$`, matchedBy: "mirror reverse up to 0.7",
		produce: fixedText(declared.HasSecretURL.On(&declared.Subscription{Topic: "news", URL: "http://localhost/hook"}).Text),
	},
	{
		name: "version probe", pattern: `^a call about queues has exactly one of `,
		matchedBy: `the Go library and the command line up to 0.7, which take "json: unknown field" to mean Fanfold 0.4`,
		produce:   func(n *wordingNode) (string, queuewire.Cause) { return n.refusal(`{"peek":null}`) },
	},
	{
		name: "unknown field of a call", pattern: `json: unknown field "later"`, matchedBy: "the Go library and the command line up to 0.7, to detect an older broker",
		produce: func(n *wordingNode) (string, queuewire.Cause) { return n.refusal(`{"create":{"later":1}}`) },
	},
	{
		name: "unknown field of an export", pattern: `json: unknown field`, matchedBy: "mirrors up to 0.7, to repeat the call without the field",
		produce: func(n *wordingNode) (string, queuewire.Cause) { return n.refusal(`{"file":{"later":1}}`) },
	},
	{
		name: "unknown action", pattern: `there is no action`, matchedBy: "queue retry-now of 0.7, to detect an older broker",
		produce: func(n *wordingNode) (string, queuewire.Cause) {
			n.http("PUT /v1/queues/q", `{}`)
			return n.refusal(`{"change":{"topic":"q","group":"q","action":"later"}}`)
		},
	},
	{
		name: "unknown HTTP field", pattern: `unknown field \\"later\\"`, matchedBy: "the Python and TypeScript libraries up to 0.7, to detect an older broker",
		produce: func(n *wordingNode) (string, queuewire.Cause) { return n.try("PUT /v1/queues/q", `{"later":1}`), "" },
	},
	{
		name: "unknown HTTP parameter", pattern: `no parameter \\"later\\"`, matchedBy: "the Python and TypeScript libraries up to 0.7, to detect an older broker",
		produce: func(n *wordingNode) (string, queuewire.Cause) { return n.try("GET /v1/queues?later=1", ""), "" },
	},
	{
		name: "invalid setting", matchedBy: "setting.Reword, in the Go library and the command line",
		pattern: `Invalid value 1 for configuration share\.record\.lock\.duration\.ms: .*it must be a whole number of milliseconds, from \d+ to \d+`,
		produce: func(n *wordingNode) (string, queuewire.Cause) {
			return n.refusal(`{"create":{"topic":"q","group":"q","configs":{"share.record.lock.duration.ms":"1"}}}`)
		},
	},
	{
		name: "missing reference", pattern: `no sns topic news`, matchedBy: "fanfold apply, to suggest a similar name",
		produce: func(n *wordingNode) (string, queuewire.Cause) {
			n.http("PUT /v1/queues/q", `{}`)
			return n.refusal(`{"file":{"entry":{"sns_subscriptions":[{"topic":"news","queue":"q"}]}}}`)
		},
	},
	{
		name: "missing group", pattern: ` not found\.$`, matchedBy: "the creation of a queue with Kafka's requests, to skip a list of all groups",
		produce: func(n *wordingNode) (string, queuewire.Cause) {
			n.acquire(`{}`) // a coordinator has loaded
			resp, err := (&kmsg.ShareGroupDescribeRequest{GroupIDs: []string{"none"}}).RequestWith(n.t.Context(), n.client)
			n.must(err)
			return *resp.Groups[0].ErrorMessage, ""
		},
	},
	{
		name: "throttled sign-in", pattern: `too many sign-ins`, matchedBy: "the command line, for its advice",
		produce: (*wordingNode).throttledSignIn,
	},
	{
		name: "ready line", pattern: `http:\S+/metrics`, matchedBy: "the test brokers of the Python and TypeScript libraries, to find the port",
		produce: (*wordingNode).readyLine,
	},
	{
		name: "stall cause", pattern: `^workers are waiting for memory$`, matchedBy: "queue describe, to show the finding once",
		produce: fixedText(queuewire.MemoryCause),
	},
	{
		name: "stored timeout", pattern: `^the job ran for longer than the queue's longest running time$`, matchedBy: "a leader, to refuse a late ack",
		produce: fixedText(queuewire.RanTooLong),
	},
	{
		name: "stored lock expiry", pattern: `"the worker did not answer before its lock expired"`, matchedBy: "a leader, to accept a late ack",
		produce: func(n *wordingNode) (string, queuewire.Cause) {
			n.acquire(`{"visibility":"1s"}`)
			return n.awaitJob("worker_lost"), ""
		},
	},
	{
		name: "stored interruptions", pattern: `"its workers have stopped 5 `, matchedBy: "a leader, to tell its own reason from a worker's error",
		produce: (*wordingNode).interruptOften,
	},
	{
		name: "stored shortened error", pattern: `^a+ \[…\] a+ …$`, matchedBy: "a search for jobs, to warn that it may miss some",
		produce: fixedText(queuewire.ClipMiddle(strings.Repeat("a", 30), 20) + " " + queuewire.Ellipsis),
	},
	{
		name: "stored stand-in", pattern: `^gone, was `, matchedBy: "nodes and the command line, to recognise a node that is gone",
		produce: fixedText(featurelevel.StandIn("0.7.0")),
	},
}

func TestReleasedWordings(t *testing.T) {
	for _, w := range releasedWordings {
		t.Run(w.name, func(t *testing.T) {
			t.Parallel()
			text, cause := w.produce(&wordingNode{t: t})
			if !regexp.MustCompile(w.pattern).MatchString(text) {
				t.Errorf("the text must match %#q for %s, but it is: %s", w.pattern, w.matchedBy, text)
			}
			if cause != w.cause {
				t.Errorf("the cause is %q, want %q", cause, w.cause)
			}
		})
	}
}

// While a node may run 0.7, a leader sends no cause to the node that redrives.
func TestFullQueueHasItsCauseAtTheLevelOf07(t *testing.T) {
	t.Parallel()
	if text, cause := (&wordingNode{t: t, level: 14}).redriveIntoFullQueue(); cause != queuewire.Full {
		t.Errorf("the cause of %q is %q", text, cause)
	}
}

func fixedText(text string) func(*wordingNode) (string, queuewire.Cause) {
	return func(*wordingNode) (string, queuewire.Cause) { return text, "" }
}

// wordingNode is a node that starts with its first HTTP request or call.
type wordingNode struct {
	t      *testing.T
	level  uint16 // 0: the highest
	server servertest.Server
	client *admin.Client
	epoch  int32 // of the share session
}

func (n *wordingNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *wordingNode) start() {
	if n.client != nil {
		return
	}
	cfg := servertest.Config(n.t, map[string]string{"sqs.listener": "127.0.0.1:0"})
	cfg.Node.MaxFeatureLevel = n.level
	n.server = servertest.Start(n.t, cfg)
	var err error
	n.client, err = admin.Connect(n.t.Context(), admin.Options{Brokers: []string{n.server.Advertised["PLAINTEXT"]}, Timeout: time.Minute, Version: "test"})
	n.must(err)
	n.t.Cleanup(n.client.Close)
}

// try returns the body of the response to an HTTP request.
func (n *wordingNode) try(request, body string) string {
	n.start()
	method, path, _ := strings.Cut(request, " ")
	req, err := http.NewRequestWithContext(n.t.Context(), method, "http://"+n.server.Web.Addr().String()+path, strings.NewReader(body))
	n.must(err)
	req.Close = true
	resp, err := http.DefaultClient.Do(req)
	n.must(err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	n.must(err)
	return string(text)
}

// http is try for a request that must succeed.
func (n *wordingNode) http(request, body string) string {
	n.t.Helper()
	text := n.try(request, body)
	if strings.Contains(text, `"detail":`) {
		n.t.Fatalf("%s: %s", request, text)
	}
	return text
}

// call sends the JSON of a queuewire.Call, and returns the answer as the broker wrote it.
func (n *wordingNode) call(call string) (a queuewire.Answer) {
	const tagCall = 10000
	n.start()
	req := kmsg.NewPtrDescribeClusterRequest()
	req.UnknownTags.Set(tagCall, kbin.AppendCompactString(nil, call))
	resp, err := req.RequestWith(n.t.Context(), n.client)
	n.must(err)
	r := kbin.Reader{Src: queuewire.TagValue(&resp.UnknownTags, tagCall)}
	n.must(json.Unmarshal(r.CompactBytes(), &a))
	return a
}

func (n *wordingNode) refusal(call string) (string, queuewire.Cause) {
	a := n.call(call)
	if a.Failure == nil {
		n.t.Fatalf("%s succeeded: %s", call, a.File)
	}
	return a.Failure.Text, a.Failure.Cause
}

// exportFor07 returns what a mirror of 0.7 gets. That program refuses a comment with any field after its text.
func (n *wordingNode) exportFor07() string {
	return string(n.call(`{"file":{"export":true,"whole":true,"for_mirror":true,"with_history":true}}`).File)
}

// acquire creates the queue q with one job, and takes the job as the Go library does.
func (n *wordingNode) acquire(spec string) {
	n.http("PUT /v1/queues/q", spec)
	n.http("POST /v1/topics/q/messages?partition=0", "job")
	for ; ; n.pause() {
		resp := n.fetch(nil)
		if len(resp.Topics) > 0 && len(resp.Topics[0].Partitions[0].AcquiredRecords) > 0 {
			return
		}
	}
}

// pause separates two polls, and ends the test if they have taken too long.
func (n *wordingNode) pause() {
	deadline, limited := n.t.Deadline()
	if !wait.For(n.t.Context(), 20*time.Millisecond) || limited && time.Until(deadline) < time.Minute/2 {
		n.t.Fatal("the condition has not come true")
	}
}

func (n *wordingNode) topicID() [16]byte { return n.server.Node.Image().Topic("q").ID }

func (n *wordingNode) fetch(acks []kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch) *kmsg.ShareFetchResponse {
	req := kmsg.NewPtrShareFetchRequest()
	req.GroupID = new("q")
	req.MemberID = new("m")
	req.ShareSessionEpoch = n.epoch
	req.MaxWaitMillis = 100
	req.MaxBytes = 1 << 20
	req.MaxRecords = 1
	req.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: n.topicID(), Partitions: []kmsg.ShareFetchRequestTopicPartition{{AcknowledgementBatches: acks}}}}
	queuewire.SelfPaced(&req.UnknownTags)
	queuewire.ReportsStarts(&req.UnknownTags)
	resp, err := req.RequestWith(n.t.Context(), n.client.Broker(1))
	n.must(err)
	n.epoch++
	return resp
}

// renew renews the lock of the acquired job, and reports that the job has run for an hour.
func (n *wordingNode) renew() (string, queuewire.Cause) {
	const renewal = 4
	batch := kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{AcknowledgeTypes: []int8{renewal}}
	queuewire.Ran(&batch.UnknownTags, time.Hour)
	req := kmsg.NewPtrShareAcknowledgeRequest()
	req.GroupID = new("q")
	req.MemberID = new("m")
	req.ShareSessionEpoch = n.epoch
	req.IsRenewAck = true
	req.Topics = []kmsg.ShareAcknowledgeRequestTopic{{TopicID: n.topicID(), Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{{
		AcknowledgementBatches: []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{batch},
	}}}}
	resp, err := req.RequestWith(n.t.Context(), n.client.Broker(1))
	n.must(err)
	n.epoch++
	p := &resp.Topics[0].Partitions[0]
	return n.partitionError(p.ErrorCode, p.ErrorMessage, p.UnknownTags)
}

// partitionError keeps the message from PartitionFailure, so that the cause can only be the broker's.
func (n *wordingNode) partitionError(code int16, message *string, tags kmsg.Tags) (string, queuewire.Cause) {
	if code == 0 {
		n.t.Fatal("the request succeeded")
	}
	return *message, queuewire.PartitionFailure(code, nil, &tags).Cause
}

// acceptOverrunJob sends the acknowledgement with a fetch, whose response has its own form of the cause.
func (n *wordingNode) acceptOverrunJob() (string, queuewire.Cause) {
	const accept = 1
	n.acquire(`{"max_running_time":"1m"}`)
	n.renew()
	resp := n.fetch([]kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch{{AcknowledgeTypes: []int8{accept}}})
	p := &resp.Topics[0].Partitions[0]
	return n.partitionError(p.AcknowledgeErrorCode, p.AcknowledgeErrorMessage, queuewire.AckCause(&resp.UnknownTags, n.topicID(), 0))
}

// settleNext takes a job over HTTP, and answers it.
func (n *wordingNode) settleNext(verb, fields string) {
	taken := decode[struct{ Messages []struct{ Receipt string } }](n.t, n.http("POST /v1/queues/q/take?wait=20s", ""))
	if len(taken.Messages) == 0 {
		n.t.Fatal("there is no job")
	}
	n.http("POST /v1/queues/q/"+verb, fmt.Sprintf(`{"receipts":[%q]%s}`, taken.Messages[0].Receipt, fields))
}

func (n *wordingNode) redriveIntoFullQueue() (string, queuewire.Cause) {
	n.http("PUT /v1/queues/q", `{"partitions":1,"max_length":"1","overflow":"drop-oldest"}`)
	n.http("POST /v1/topics/q/messages", "finished")
	n.settleNext("ack", "")
	n.http("POST /v1/topics/q/messages", "waiting")
	heldBack := jobs.How(func(partition *kmsg.Tags, last int64) { queuewire.BringBackLater(partition, last, time.Minute) })
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID = "q"
	req.Topics = append(req.Topics, heldBack.Of("q", []jobs.Span{{}}))
	resp, err := req.RequestWith(n.t.Context(), n.client.Broker(1))
	n.must(err)
	p := &resp.Topics[0].Partitions[0]
	return n.partitionError(p.ErrorCode, p.ErrorMessage, p.UnknownTags)
}

// awaitJob returns the JSON of the first job once it contains a text.
func (n *wordingNode) awaitJob(text string) string {
	for ; ; n.pause() {
		if shown := n.http("GET /v1/jobs/q:0:0", ""); strings.Contains(shown, text) {
			return shown
		}
	}
}

func (n *wordingNode) interruptOften() (string, queuewire.Cause) {
	n.http("PUT /v1/queues/q", `{"partitions":1,"backoff":"0s"}`)
	n.http("POST /v1/topics/q/messages", "job")
	for range 5 {
		n.settleNext("nack", `,"interrupted":true`)
	}
	return n.http("GET /v1/jobs/q:0:0", ""), ""
}

// throttledSignIn signs in with wrong passwords, more often than a node checks them, and returns the errors.
func (n *wordingNode) throttledSignIn() (string, queuewire.Cause) {
	s := servertest.Start(n.t, servertest.Config(n.t, map[string]string{"listeners": "SASL_PLAINTEXT://127.0.0.1:0", "sasl.enabled.mechanisms": "PLAIN"}))
	errs := make([]error, 30)
	var wg sync.WaitGroup
	for i := range errs {
		c, err := kgo.NewClient(kgo.SeedBrokers(s.Advertised["SASL_PLAINTEXT"]), kgo.SASL(plain.Auth{User: "ada", Pass: fmt.Sprint("wrong", i)}.AsMechanism()))
		n.must(err)
		n.t.Cleanup(c.Close)
		wg.Go(func() { errs[i] = c.Ping(n.t.Context()) })
	}
	wg.Wait()
	return fmt.Sprint(errs), ""
}

// readyLine returns what `fanfold serve` prints. It stops the node at the first line.
func (n *wordingNode) readyLine() (string, queuewire.Cause) {
	ctx, stop := context.WithCancel(n.t.Context())
	defer stop()
	out, in := io.Pipe()
	args := []string{"serve", "--data-dir", n.t.TempDir(), "--listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0"}
	go func() {
		runFor(n.t, ctx, args, nil, in, io.Discard)
		_ = in.Close() // it cannot fail
	}()
	var printed strings.Builder
	for lines := bufio.NewScanner(out); lines.Scan(); {
		printed.WriteString(lines.Text() + "\n")
		stop()
	}
	return printed.String(), ""
}
