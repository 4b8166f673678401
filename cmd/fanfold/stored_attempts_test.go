//go:build processes && unix

package main

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/httpwire"
)

// openStoredLevel13 checks what testdata/stored/make-level-13.sh has stored.
func openStoredLevel13(t *testing.T, archive string) {
	s := newServer(t, storedArgs...)
	unpack(t, archive, s.root)
	ports := s.openGateways()
	s.start()
	defer s.stop()
	show := func(job string) string {
		return succeed(t, "", "job", "show", job, "-o", "json", "--brokers", s.address)
	}
	post := func(call, body string) string {
		var response json.RawMessage
		url := "http://" + ports.http + "/v1/queues/crashing/" + call
		status, err := httpwire.Call(t.Context(), http.DefaultTransport, http.MethodPost, url, []byte(body), &response, "Fanfold-Isolation", "true")
		if err != nil || status != http.StatusOK {
			t.Fatalf("%s: %d, %v, %s", call, status, err, response)
		}
		return string(response)
	}

	want(t, show("dead:0:0"), `"state": "dead"`, `"worker": "mailer on web-1"`, `"stack": "pay.py:7"`, `"outcome": "rejected"`)
	want(t, show("crashing:0:0"), `"type": "Declined"`, `"outcome": "worker_lost"`)

	// The lock has expired by now, and a new leader keeps it for ten seconds. The stored id of its take ends it at once.
	post("abandon", `{"take":"sample"}`)
	want(t, post("take", ""), `"attempt":2`, `"run_alone":true`)
}
