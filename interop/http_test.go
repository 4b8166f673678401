package interop

import (
	"encoding/json"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/interop/broker"
)

// httpBroker starts a Fanfold of the test's own, and returns the address of its HTTP port.
func httpBroker(t *testing.T, flags ...string) (address string) {
	t.Helper()
	kind, ok := suite.kind.(broker.Fanfold)
	if !ok {
		t.Skip("only Fanfold has the HTTP API")
	}
	address, err := broker.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	kind.Flags = append([]string{"--http-listen", address, "--set", "offsets.topic.num.partitions=2", "--set", "max.partitions=500"}, flags...)
	startOwn(t, kind)
	return address
}

// startOwn starts a broker that stops with the test.
func startOwn(t *testing.T, kind broker.Kind) *broker.Broker {
	t.Helper()
	return startOwnIn(t, kind, t.TempDir())
}

func startOwnIn(t *testing.T, kind broker.Kind, dir string) *broker.Broker {
	t.Helper()
	b, err := broker.Start(t.Context(), kind, dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := b.Stop(); err != nil {
			t.Error(err)
		}
	})
	return b
}

// callHTTP sends a request that must succeed, and returns the answer.
func callHTTP(t *testing.T, method, url, body string) []byte {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode > http.StatusCreated {
		t.Fatalf("%s %s: %s, %v: %s", method, url, resp.Status, err, answer)
	}
	return answer
}

// TestHTTPManual runs the worker of docs/guides/http.md: two share the jobs, the first job fails and comes
// again, and a bad one becomes a dead letter.
func TestHTTPManual(t *testing.T) {
	page, err := os.ReadFile("../docs/guides/http.md")
	if err != nil {
		t.Fatal(err)
	}
	address := httpBroker(t)
	_, program, _ := strings.Cut(string(page), "\n```shell\n")
	program, _, _ = strings.Cut(program, "\n```\n")
	if !strings.Contains(program, "localhost:9094") || !strings.Contains(program, "work() {") || strings.Count(program, "\n") >= 20 {
		t.Fatal("docs/guides/http.md has no shell worker of at most 20 lines, with the usual address and the function work")
	}
	failed := filepath.Join(t.TempDir(), "failed")
	program = strings.NewReplacer(
		"localhost:9094", address,
		"wait=20s", "wait=1s", // the end waits for curl
		"work() {", "work() { mkdir '"+failed+"' 2>/dev/null && return 1;",
	).Replace(program)
	worker := []string{"sh", written(t, "worker.sh", program+"\n")}
	if said, err := startProcess(t, "worker", worker).wait(); err == nil || !strings.Contains(said, "create it first") {
		t.Errorf("without its queue, the worker ends with %v, and says %q", err, said)
	}

	queue := "http://" + address + "/v1/queues/numbers"
	callHTTP(t, "PUT", queue, "")
	out := startWorkers(t, 2, worker)
	for _, job := range []string{"1", "2", `"three"`, "4", "5"} {
		callHTTP(t, "POST", "http://"+address+"/v1/topics/numbers/messages", job)
	}
	var counts struct {
		Ready, Locked, Delayed int
		Dead                   int `json:"dead_letters"`
	}
	for end := time.Now().Add(programTime / 2); counts.Dead != 1 || counts.Ready+counts.Locked+counts.Delayed > 0; <-time.After(50 * time.Millisecond) {
		if err := json.Unmarshal(callHTTP(t, "GET", queue, ""), &counts); err != nil || time.Now().After(end) {
			t.Fatalf("the queue has %+v, %v", counts, err)
		}
	}
	if out.await(4); !slices.Equal(out.lines(), []string{"1", "16", "25", "4"}) {
		t.Errorf("the workers printed %q", out.lines())
	}
}

// TestHTTPDocument has schemathesis send requests that it makes from the OpenAPI document, valid and not,
// and compare the answers with it.
func TestHTTPDocument(t *testing.T) {
	if !suite.full {
		t.Skip("belongs to the long run")
	}
	address, dir := httpBroker(t), t.TempDir()
	callHTTP(t, "PUT", "http://"+address+"/v1/queues/emails", "")
	for _, command := range [][]string{
		{filepath.Join(suite.work, "venv", "bin", "python"), "-m", "venv", dir},
		{filepath.Join(dir, "bin", "pip"), "install", "--quiet", "--disable-pip-version-check", "--only-binary", ":all:", "schemathesis==4.32.5"},
		{
			filepath.Join(dir, "bin", "schemathesis"), "run", "http://" + address + "/v1/openapi.json", "--url", "http://" + address,
			"--max-examples", "30", "--request-timeout", "45", "--no-color",
			// A request that fits the schema may name no queue, or have no receipt. A login is optional here.
			"--exclude-checks", "positive_data_acceptance,ignored_auth",
		},
	} {
		cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", command[0], err, out)
		}
	}
}
