//go:build processes

package production

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// send makes one request, such as "GET /readyz", and keeps the cookies of its answer. prepare adds the login.
func (c *caller) send(address, request, body string, prepare func(*http.Request)) (answer string, _ error) {
	ctx, cancel := context.WithTimeout(c.ctx, patience)
	defer cancel()
	method, path, _ := strings.Cut(c.expand(request), " ")
	req, err := http.NewRequestWithContext(ctx, method, "https://"+address+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	req.Close = c.balancer != nil && c.at == c.balancer.ports // so that the next request goes to the next node
	prepare(req)
	resp, err := c.transport.RoundTrip(req)
	if err != nil {
		return "", err
	}
	defer func() { _ = resp.Body.Close() }()
	if cookies := resp.Cookies(); len(cookies) > 0 {
		c.cookies = cookies
	}
	text, err := io.ReadAll(resp.Body)
	if resp.StatusCode >= http.StatusBadRequest || resp.StatusCode == http.StatusMultiStatus {
		err = errors.New(resp.Status)
	}
	return string(text), err
}

// api calls the HTTP port with the caller's password.
func api(request, body string, want ...string) step {
	return func(c *caller) error {
		answer, err := c.send(c.at.http, request, c.expand(body), func(r *http.Request) { r.SetBasicAuth(c.user, c.password) })
		return c.answered(request, answer, err, want)
	}
}

// takeWithID takes a job with the take id "lost".
func takeWithID(c *caller) error {
	const request = "POST /v1/queues/@/take?wait=30s"
	answer, err := c.send(c.at.http, request, "", func(r *http.Request) {
		r.SetBasicAuth(c.user, c.password)
		r.Header.Set("Fanfold-Take-Id", "lost")
	})
	return c.answered(request, answer, err, []string{job})
}

// bareQueue creates a queue without dead letters.
func bareQueue(name string) step {
	return all(api("PUT /v1/queues/"+name, `{"partitions":1,"dead_letter_topic":""}`), spread)
}

// kedaIsActive makes the gRPC call with which KEDA asks whether the group @ needs a pod.
func kedaIsActive(c *caller) error {
	field := func(tag byte, value string) string { return string([]byte{tag, byte(len(value))}) + value }
	message := field(0x1a, field(0x0a, "group")+field(0x12, c.name)) // an entry of scalerMetadata
	body := strings.NewReader("\x00\x00\x00" + field(0, message))    // not compressed, and four bytes of length
	req, err := http.NewRequestWithContext(c.ctx, http.MethodPost, "https://"+c.at.http+"/externalscaler.ExternalScaler/IsActive", body)
	if err != nil {
		return err
	}
	req.SetBasicAuth(c.user, c.password)
	req.Header.Set("Content-Type", "application/grpc")
	grpc := &http.Client{Timeout: patience, Transport: &http.Transport{TLSClientConfig: c.tls.Clone(), ForceAttemptHTTP2: true}}
	defer grpc.CloseIdleConnections()
	resp, err := grpc.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	_, err = io.Copy(io.Discard, resp.Body)
	return c.answered("IsActive", fmt.Sprint(resp.Header, resp.Trailer), err, []string{`Grpc-Status:\[0\]`})
}

var httpRows = []row{
	{"GET /healthz, GET /v1/openapi.json", "", nil, steps{api("GET /healthz", "", "ok"), api("GET /v1/openapi.json", "", `"openapi"`)}},
	{"GET /metrics, GET /v1/groups/{group}/advice, KEDA", "describe cluster", queueWithJob, steps{
		api("GET /metrics", "", "fanfold_logins_total"), api("GET /v1/groups/@/advice", "", `"group":"@"`), kedaIsActive,
	}},
	{"GET /debug/pprof/", "alter cluster", nil, steps{api("GET /debug/pprof/goroutine?debug=1", "", "goroutine profile")}},
	{"PUT /v1/queues/{name} (retry period) (since 0.7)", toCreate, nil, steps{
		api("PUT /v1/queues/@", `{"partitions":1,"retry_for":"8h"}`), wholeQueue, queueHas(config("share.delivery.count.limit", "22")),
	}},
	{"PUT /v1/queues/{name}", toCreate, nil, steps{
		queue, wholeQueue, api("PUT /v1/queues/@", `{"max_deliveries":7}`), queueHas(config("share.delivery.count.limit", "7")),
	}},
	{"PUT /v1/queues/{name} (dry run) (newer)", toCreate, queueWithJob, steps{
		api("PUT /v1/queues/@?dry_run=true", `{"ttl":"1ms"}`, `"removes":."jobs":1,`), ready("@", 1),
	}},
	{"PUT /v1/queues/{name} (worker) (newer)", toWork, queueWithJob, steps{api("PUT /v1/queues/@", "{}"), take}},
	{"PUT /v1/queues/{name} (from)", toCreateBare, topicWithJob, steps{api("PUT /v1/queues/@", `{"from":"end","dead_letter_topic":""}`, "skips 1 record"), ready("@", 0)}},
	{"GET /v1/queues", toCount, queueWithJob, steps{api("GET /v1/queues", "", `"group":"@","paused":false,"ready":1,`)}},
	{"GET /v1/queues/{name}", toDescribe, all(deadJob, addJob), steps{api("GET /v1/queues/@", "", `"ready":1,`, `"dead_letters":1,`)}},
	{"DELETE /v1/queues/{name}", toDelete, queueWithJob, steps{api("DELETE /v1/queues/@", ""), queueGone, stored("@", job)}},
	{"DELETE /v1/queues/{name} (topics)", toDestroy, queue, steps{api("DELETE /v1/queues/@?topics=true", ""), topicGone("@"), topicGone("dlq.@")}},
	{"POST /v1/topics/{name}/messages, POST /v1/topics/{name}/batch", toPublish, queue, steps{
		publish, api("POST /v1/topics/@/batch", `{"messages":[{"value":"a","id":"one"},{"value":"b","priority":1}]}`), ready("@", 3),
	}},
	{"POST /v1/queues/{name}/take, POST /v1/queues/{name}/ack", toWork, queueWithJob, steps{take, ack, ready("@", 0)}},
	{"POST /v1/queues/{name}/ended", toLookUp, all(succeededJob, publish), steps{
		api("POST /v1/queues/@/ended", `{"jobs":["@:0:0","@:0:1"]}`, "@:0:0", "!@:0:1"),
	}},
	{"POST /v1/queues/{name}/take (ack)", toWork, all(queueWithJob, api("POST /v1/topics/@/messages", job)), steps{
		take, api("POST /v1/queues/@/take?wait=30s", `{"ack":["{receipt}"]}`, job, `"ok":true`), queueHas(`"ready":0,"locked":1`),
	}},
	{"POST /v1/queues/{name}/extend, POST /v1/queues/{name}/nack", toWork, queueWithJob, steps{
		take, api("POST /v1/queues/@/extend", `{"receipts":["{receipt}"],"visibility":"0s"}`), ready("@", 1),
		take, api("POST /v1/queues/@/nack", `{"receipts":["{receipt}"],"delay":"1h"}`), queueHas(`"delayed":1`),
	}},
	{"POST /v1/queues/{name}/abandon (since 0.6)", toWork, queueWithJob, steps{
		takeWithID, api("POST /v1/queues/@/abandon", `{"take":"lost"}`), ready("@", 1),
	}},
	{"POST /v1/queues/{name}/snooze (newer)", toWork, queueWithJob, steps{
		take, api("POST /v1/queues/@/snooze", `{"receipts":["{receipt}"],"delay":"1h"}`), queueHas(`"snoozed":1`),
	}},
	{"POST /v1/jobs/{job}/cancel (running) (newer)", toChangeJob, all(queueWithJob, take), steps{
		api("POST /v1/jobs/@:0:0/cancel?running=true", "", "finished"),
	}},
	{"POST /v1/queues/{name}/reject", toWork, queueWithJob, steps{take, reject, dead(1)}},
	{"GET /v1/queues/{name}/messages", toPeek, all(deadJob, addJob), steps{
		api("GET /v1/queues/@/messages", "", job), api("GET /v1/queues/@/messages?state=dead", "", "bad-address"),
	}},
	{"POST /v1/queues/{name}/purge", toPurge, queueWithJob, steps{api("POST /v1/queues/@/purge", ""), ready("@", 0)}},
	{"POST /v1/queues/{name}/purge (dead letters)", toRedrive, deadJob, steps{api("POST /v1/queues/@/purge?dead=true", ""), dead(0)}},
	{"POST /v1/queues/{name}/retry-now", toRetryNow, retryingJob, steps{api("POST /v1/queues/@/retry-now?q=error:timeout", ""), ready("@", 1)}},
	{"POST /v1/queues/{name}/redrive", toRedrive, deadJob, steps{api("POST /v1/queues/@/redrive", ""), ready("@", 1), dead(0)}},
	{"GET /v1/jobs/{job}, GET /v1/queues/{name}/jobs", toPeek, all(deadJob, addJob), steps{
		api("GET /v1/jobs/@:0:0", "", `"state":"dead"`, "bad-address", "!notes"), api("GET /v1/queues/@/jobs?q="+job, "", "@:0:0", "@:0:1", "!notes"),
	}},
	{"POST /v1/jobs/{job}/reschedule, POST /v1/jobs/{job}/run, POST /v1/jobs/{job}/cancel", toChangeJob, queueWithJob, steps{
		api("POST /v1/jobs/@:0:0/reschedule?delay=1h", "", "delayed"), api("POST /v1/jobs/@:0:0/run", "", "ready"),
		api("POST /v1/jobs/@:0:0/cancel", "", "finished"), ready("@", 0),
	}},
	{"POST /v1/jobs/{job}/retry, DELETE /v1/jobs/{job}", toRedrive, deadJob, steps{
		api("POST /v1/jobs/@:0:0/retry", ""), ready("@", 1), dead(0), killJob, api("DELETE /v1/jobs/@:0:0", ""), dead(0),
	}},
	{"POST /v1/jobs/{job}/retry (edit)", toEditJob, deadJob, steps{
		api("POST /v1/jobs/@:0:0/retry", `{"value":"corrected"}`, "@:0:1"), ready("@", 1), dead(0), stored("@", "corrected"),
	}},
	{"GET /v1/topics/{name}/partitions/{partition}/messages", "read topic @", topicWithJob, steps{api("GET /v1/topics/@/partitions/0/messages", "", job)}},

	{"PUT /v1/schedules/{name}, DELETE /v1/schedules/{name}", toPublish, queue, steps{putSchedule, api("DELETE /v1/schedules/@", ""), scheduleGone}},
	{"GET /v1/schedules, GET /v1/schedules/{name}", toCount, scheduled, steps{
		api("GET /v1/schedules", "", `"name":"@"`), api("GET /v1/schedules/@", "", `"state":"ready"`),
	}},
	{"POST /v1/schedules/{name}/pause, POST /v1/schedules/{name}/resume, POST /v1/schedules/{name}/run, POST /v1/schedules/{name}/reset", toPublish, scheduled, steps{
		api("POST /v1/schedules/@/pause", "", `"state":"paused"`), api("POST /v1/schedules/@/resume", "", `"state":"active"`),
		api("POST /v1/schedules/@/reset", "", "unchanged"), api("POST /v1/schedules/@/run", ""), ready("@", 2),
	}},
	{"POST /v1/schedules/{name}/take-over (newer)", toPublish, scheduled, steps{api("POST /v1/schedules/@/take-over", "", `"outcome":"taken over"`)}},
}
