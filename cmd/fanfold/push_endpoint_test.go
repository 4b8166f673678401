//go:build processes

package main

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// A pushEndpoint is a web handler for a queue that pushes. It accepts all jobs, and keeps the requests.
type pushEndpoint struct {
	*httptest.Server
	t  *testing.T
	mu struct {
		sync.Mutex
		got []pushedJob
	}
}

type pushedJob struct {
	value  string
	header http.Header
}

// newPushEndpoint must be called before brokers are started, so that it outlives them.
func newPushEndpoint(t *testing.T) *pushEndpoint {
	e := &pushEndpoint{t: t}
	e.Server = httptest.NewServer(e)
	t.Cleanup(e.Close)
	return e
}

func (e *pushEndpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	value, err := io.ReadAll(r.Body)
	if err != nil {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.mu.got = append(e.mu.got, pushedJob{string(value), r.Header})
}

// allowed is the flag with which a broker may call this endpoint, and no other.
func (e *pushEndpoint) allowed() string {
	return "--set=push.allowed.hosts=" + e.Listener.Addr().String()
}

// jobs returns what has come so far, in order.
func (e *pushEndpoint) jobs() []pushedJob {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.mu.got)
}

// await waits for the job with a value.
func (e *pushEndpoint) await(value string) pushedJob {
	e.t.Helper()
	for began := time.Now(); time.Since(began) < readyWithin; pause(e.t.Context(), 20*time.Millisecond) {
		for _, job := range e.jobs() {
			if job.value == value {
				return job
			}
		}
	}
	e.t.Fatalf("the job %q was not pushed within %v", value, readyWithin)
	return pushedJob{}
}

// checkSignatures checks that all requests were signed with a secret, as Standard Webhooks describes it.
func (e *pushEndpoint) checkSignatures(secret string) {
	e.t.Helper()
	key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(secret, "whsec_"))
	if err != nil {
		e.t.Fatal(err)
	}
	for _, job := range e.jobs() {
		mac := hmac.New(sha256.New, key)
		fmt.Fprintf(mac, "%s.%s.%s", job.header.Get("Webhook-Id"), job.header.Get("Webhook-Timestamp"), job.value)
		if got, want := job.header.Get("Webhook-Signature"), "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)); got != want {
			e.t.Errorf("the job %q has the signature %q, want %q", job.value, got, want)
			return
		}
	}
}
