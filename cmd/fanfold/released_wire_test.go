//go:build processes

package main

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// TestReleasedWire holds what a broker serves: requests of Kafka's protocol by version, operations of SQS
// and SNS, methods of AMQP, HTTP routes, the headers of a push, and metrics with their labels.
func TestReleasedWire(t *testing.T) {
	t.Parallel()
	peer := unusedAddress(t)
	hooks := newPushEndpoint(t)
	s := newServer(t, "--peer-listen", peer, "--seeds", peer, hooks.allowed(), "--set=remote.storage.url=file://"+filepath.ToSlash(t.TempDir()))
	at := s.openGateways()
	s.start()
	useBrokers(t, s.address)
	succeed(t, "a\nb\n", "produce", "t")
	succeed(t, "", "consume", "t", "--group", "g", "-n", "1")

	requests := names{}
	cl := s.client()
	answer, err := kmsg.NewPtrApiVersionsRequest().RequestWith(t.Context(), cl)
	if err != nil {
		t.Fatal(err)
	}
	for _, k := range answer.ApiKeys {
		for version := int(k.MinVersion); version <= int(k.MaxVersion); version++ {
			requests.add("%s (%d) version %d", kmsg.NameForKey(k.ApiKey), k.ApiKey, version)
		}
	}
	holdReleased(t, "requests", requests)

	for _, list := range servedLists {
		t.Run(list.name, func(t *testing.T) { list.hold(t, at) })
	}
	for _, path := range []string{"/healthz", "/readyz"} {
		fetchOK(t, "http://"+at.http+path)
	}
	described := names{}
	addOpenAPI(described, "", decode[any](t, string(fetchOK(t, "http://"+at.http+"/v1/openapi.json"))))
	holdReleased(t, "openapi", described)

	holdReleased(t, "push", pushedHeaders(t, hooks))

	useQueues(t, at)
	holdReleased(t, "metrics", awaitMetrics(t, at))
}

// pushedHeaders has a job pushed, and returns the names of the request's headers.
func pushedHeaders(t *testing.T, hooks *pushEndpoint) names {
	t.Helper()
	succeed(t, "", "queue", "create", "hooks", "--partitions", "1", "--push", hooks.URL)
	succeed(t, "job\n", "produce", "hooks", "--key", "k", "-H", "name=value",
		"-H", "traceparent=00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", "-H", "tracestate=vendor=value")
	have := names{}
	for name := range hooks.await("job").header {
		have.add("%s", name)
	}
	// These come from Go's client, and may change with it.
	delete(have, "Accept-Encoding")
	delete(have, "Content-Length")
	return have
}

// useQueues does what some metrics need to appear. A queue has a duplicate, and a job with a priority that
// waits for a limit. SNS delivers a message.
func useQueues(t *testing.T, at gatewayPorts) {
	t.Helper()
	succeed(t, "", "queue", "create", "jobs", "--partitions", "1", "--priorities", "--dedup-window", "1h", "--concurrency", "2")
	for _, id := range []string{"a", "a", "b", "c"} {
		succeed(t, "job\n", "produce", "jobs", "-H", "fanfold.id="+id, "-H", "fanfold.priority=5")
	}
	const topic = "Version=2010-03-31&TopicArn=arn:aws:sns:us-east-1:000000000000:events"
	for _, query := range []string{
		"Action=CreateQueue&QueueName=mail",
		"Version=2010-03-31&Action=CreateTopic&Name=events",
		topic + "&Action=Subscribe&Protocol=sqs&Endpoint=arn:aws:sqs:us-east-1:000000000000:mail",
		topic + "&Action=Publish&Message=hello",
	} {
		fetchOK(t, "http://"+at.sqs+"/?"+query)
	}
}

// awaitMetrics takes jobs until the limit is reached and all released metrics have appeared, and returns
// the metrics that it has seen.
func awaitMetrics(t *testing.T, at gatewayPorts) names {
	t.Helper()
	seen, missing := names{}, releasedNames(t, "metrics")
	for began := time.Now(); len(missing) > 0 && time.Since(began) < readyWithin; {
		fetchOK(t, "http://"+at.sqs+"/?Action=ReceiveMessage&QueueUrl=jobs&WaitTimeSeconds=1&VisibilityTimeout=3600")
		for name := range metricNames(fetchOK(t, "http://"+at.http+"/metrics")) {
			seen[name] = true
			delete(missing, name)
		}
	}
	return seen
}

func fetchOK(t *testing.T, url string) []byte {
	t.Helper()
	status, body := fetchPage(t, url)
	if status != http.StatusOK {
		t.Fatalf("%s: status %d: %s", url, status, body)
	}
	return body
}

func fetchPage(t *testing.T, url string) (status int, body []byte) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), readyWithin)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(resp.Body); err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, body
}

// metricNames are the metrics of a page, with their types and labels. Those of the Go
// runtime and of the process are not this program's.
func metricNames(page []byte) names {
	have := names{}
	foreign := regexp.MustCompile(`^(# TYPE )?(go|process|promhttp)_`)
	label := regexp.MustCompile(`(\w+)="(?:[^"\\]|\\.)*"`)
	for line := range bytes.Lines(page) {
		text := strings.TrimSpace(string(line))
		typed, isType := strings.CutPrefix(text, "# TYPE ")
		switch {
		case foreign.MatchString(text), strings.HasPrefix(text, "#") && !isType:
			continue
		case isType:
			have.add("%s", typed)
			continue
		}
		name, labels, _ := strings.Cut(text, "{")
		for _, l := range label.FindAllStringSubmatch(labels, -1) {
			have.add("%s{%s}", name, l[1])
		}
	}
	return have
}
