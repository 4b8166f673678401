//go:build ci || processes

package gateways_test

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/auth/acl"
)

func (b *apiNode) wantProfile(path, user string, status int, begins string) {
	b.t.Helper()
	req, err := http.NewRequestWithContext(b.t.Context(), http.MethodGet, b.url+"/debug/pprof/"+path, nil)
	must(b.t, err)
	if user != "" {
		req.SetBasicAuth(user, "pw")
	}
	resp, err := b.transport.RoundTrip(req)
	must(b.t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != status || !strings.HasPrefix(string(body), begins) {
		b.t.Errorf("%s as %q: status %d, %v, %.100q; want %d", path, user, resp.StatusCode, err, body, status)
	}
}

func TestProfilerIsOffByDefault(t *testing.T) {
	startAPI(t, nil, nil).wantProfile("heap", "", http.StatusNotFound, "profiles need")
}

func TestProfilerIsForAdministrators(t *testing.T) {
	b := startAPI(t, with(withACLs,
		"http.profiler.enable", "true", "http.api.anonymous", "true"), nil)
	for user, op := range map[string]acl.Operation{"viewer": acl.Describe, "ada": acl.Alter} {
		b.SetPassword(user, "pw")
		b.Allow(user, op, acl.Cluster, "kafka-cluster")
	}
	const gzip = "\x1f\x8b"
	for path, begins := range map[string]string{"profile?seconds=1": gzip, "heap": gzip, "goroutine?debug=1": "goroutine profile"} {
		b.wantProfile(path, "", http.StatusUnauthorized, "{")
		b.wantProfile(path, "viewer", http.StatusForbidden, "{")
		b.wantProfile(path, "ada", http.StatusOK, begins)
	}
	b.wantProfile("profile?seconds=31", "ada", http.StatusBadRequest, "{")
	b.wantProfile("cmdline", "ada", http.StatusNotFound, "{")
}
