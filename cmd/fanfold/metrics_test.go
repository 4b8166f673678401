//go:build processes && unix

package main

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

func metricsAt(t *testing.T, url string) map[string]bool {
	t.Helper()
	_, text := fetchPage(t, url)
	there := map[string]bool{}
	for line := range strings.Lines(string(text)) {
		name, _, _ := strings.Cut(line, " ")
		name, _, _ = strings.Cut(name, "{")
		there[name] = true
	}
	return there
}

// metricsInACluster also has those with a series for each peer or certificate.
func metricsInACluster(t *testing.T) map[string]bool {
	t.Helper()
	address, err := proctest.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	f := newFleet(t, 3)
	dir := t.TempDir()
	succeed(t, "", "cluster", "init-tls", dir, "--nodes", "1")
	f.node(1).args = append(f.node(1).args, "--http-listen", address, "--sqs=127.0.0.1:0",
		"--set", "sqs.ssl.keystore.location="+filepath.Join(dir, "node-1", "tls.crt"),
		"--set", "sqs.ssl.key.location="+filepath.Join(dir, "node-1", "tls.key"))
	f.start()
	return metricsAt(t, "http://"+address+"/metrics")
}

// Every metric that the alert rules of deploy/prometheus name is one that a broker has.
func TestAlertRulesNameMetricsThatExist(t *testing.T) {
	t.Parallel()
	address, err := proctest.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	s := newServer(t, "--http-listen", address, "--set", "push.allowed.hosts="+address)
	s.start()
	useBrokers(t, s.address)
	succeed(t, "a\nb\n", "produce", "t")
	succeed(t, "", "consume", "t", "--group", "g", "-n", "1")
	succeed(t, "", "queue", "create", "jobs")
	succeed(t, "a\n", "produce", "jobs")
	succeed(t, "", "queue", "work", "jobs", "--exec", "true", "-n", "1")
	succeed(t, "", "queue", "create", "pushed", "--push", "http://"+address) // it gets no job
	succeed(t, "", "queue", "create", "dying", "--ttl", "1s")
	succeed(t, "a\n", "produce", "dying")
	mirror := mirrorwire.Call{Follow: []mirrorwire.Follow{{Topic: "copy", Starts: []int64{0}}}}
	if _, err := mirror.Ask(t.Context(), s.client()); err != nil {
		t.Fatal(err)
	}
	there := map[string]bool{}
	for began := time.Now(); (!there["fanfold_group_processing_seconds"] || !there["fanfold_group_warning"] || !there["fanfold_push_endpoint_down_seconds"]) && time.Since(began) < readyWithin; pause(t.Context(), 200*time.Millisecond) {
		there = metricsAt(t, "http://"+address+"/metrics") // groups are looked at now and then
	}
	maps.Copy(there, metricsInACluster(t))
	there["up"] = true // Prometheus's own
	for _, file := range []string{"prometheus/fanfold.rules.yml", "prometheus/fanfold.rules.test.yml", "grafana/fanfold-consumers.json"} {
		rules, err := os.ReadFile(filepath.Join("..", "..", "deploy", filepath.FromSlash(file)))
		if err != nil {
			t.Fatal(err)
		}
		named := regexp.MustCompile(`([a-z0-9_]+)\{job=`).FindAllStringSubmatch(string(rules), -1)
		if len(named) < 10 {
			t.Errorf("%s names %d metrics", file, len(named))
		}
		for _, name := range named {
			if !there[name[1]] {
				t.Errorf("%s: there is no metric %s", file, name[1])
			}
		}
	}
}
