//go:build ci

package gateways_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/server"
	"github.com/fanfold/fanfold/internal/version"
)

// The node is held below its highest level, so the reported level must be the cluster's.
func TestEveryUserGetsTheVersion(t *testing.T) {
	t.Parallel()
	n := startNode(t, withACLs, func(cfg *server.Config) { cfg.Node.MaxFeatureLevel = 14 })
	n.SetPassword("ada", "secret") // she has no permissions
	for _, c := range []struct {
		request string
		login   []string
		status  int
	}{
		{"GET /v1/openapi.json", basic("ada", "secret"), http.StatusOK},
		{"POST /v1/queues/q/take", basic("ada", "secret"), http.StatusForbidden},
		{"GET /v1/queues?later=1", basic("ada", "secret"), http.StatusBadRequest},
		{"GET /v1/later", basic("ada", "secret"), http.StatusNotFound},
		{"PATCH /v1/queues", basic("ada", "secret"), http.StatusMethodNotAllowed},
		{"GET /v1/queues", basic("ada", "wrong"), http.StatusUnauthorized},
		{"GET /v1/queues", nil, http.StatusUnauthorized},
		{"GET /v1/later", nil, http.StatusNotFound},
	} {
		method, path, _ := strings.Cut(c.request, " ")
		resp, _ := sendRequest(t, newRequest(t, method, n.url+path, "", c.login...)) //nolint:bodyclose // sendRequest closes it
		want := version.Number + " 14"
		if c.login == nil || c.status == http.StatusUnauthorized {
			want = " "
		}
		if got := resp.Header.Get("Fanfold-Version") + " " + resp.Header.Get("Fanfold-Feature-Level"); got != want || resp.StatusCode != c.status {
			t.Errorf("%s: status %d with %q, want %d with %q", c.request, resp.StatusCode, got, c.status, want)
		}
	}

	c, err := kgo.NewClient(kgo.SeedBrokers(n.Advertised["SASL_PLAINTEXT"]), kgo.SASL(scram.Auth{User: "ada", Pass: "secret"}.AsSha256Mechanism()))
	must(t, err)
	defer c.Close()
	resp, err := kmsg.NewPtrDescribeClusterRequest().RequestWith(t.Context(), c)
	must(t, err)
	if got := queuewire.BrokerVersionOf(&resp.UnknownTags); got != (queuewire.BrokerVersion{Number: version.Number, FeatureLevel: 14}) {
		t.Errorf("DescribeCluster reports %+v", got)
	}
}
