package libraries

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// startPlainNode starts a broker as `fanfold serve` does, and returns its URL.
func startPlainNode(t *testing.T) string {
	web := freeAddress(t)
	node := start(t, []string{fanfold, "serve", "--data-dir", t.TempDir(), "--listen", freeAddress(t), "--http-listen", web})
	await(t, "the broker", func() bool { return strings.Contains(node.Stdout(), "Ctrl-C") })
	return "http://" + web
}

// startProgram runs the text of a program. One in TypeScript must pass the strict type check first.
func startProgram(t *testing.T, language, text string, env ...string) *proctest.Process {
	env = append(env, "FANFOLD_BINARY="+fanfold)
	if language == "python" {
		return start(t, []string{python, "-c", text}, env...)
	}
	dir := t.TempDir()
	source := filepath.Join(dir, "program.mts")
	must(t, os.Symlink(installed("js/node_modules"), filepath.Join(dir, "node_modules")))
	must(t, os.WriteFile(source, []byte(text), 0o600))
	tools := installed("js/library/node_modules")
	awaitExit(t, start(t, []string{
		tools + "/.bin/tsc", "--strict", "--skipLibCheck", "--module", "nodenext", "--lib", "es2022", "--typeRoots", tools + "/@types", "--types", "node", source,
	}), 0)
	return start(t, []string{"node", filepath.Join(dir, "program.mjs")}, env...)
}

func readSource(t *testing.T, path string) string {
	text, err := os.ReadFile("../../" + path)
	must(t, err)
	return string(text)
}

var (
	codeBlock  = regexp.MustCompile("(?s)\n```(ts|python)\n(.*?\n)```")
	subscribes = regexp.MustCompile(`(?s)queue\.subscribe[^(]*\("(\w+)"|queue(?:=|: )"(\w+)".*tasks\.work\(`)
)

// TestManual runs each program of the pages on a broker of its own. Only the address is changed.
func TestManual(t *testing.T) {
	t.Parallel()
	for _, page := range []string{"README.md", "docs/guides/typescript.md", "docs/guides/python.md", "examples/typescript.md", "examples/python.md"} {
		blocks := codeBlock.FindAllStringSubmatch(readSource(t, page), -1)
		if len(blocks) < 2 {
			t.Errorf("%s has %d programs", page, len(blocks))
		}
		for i, block := range blocks {
			t.Run(fmt.Sprint(filepath.Base(page), "/", i+1), func(t *testing.T) {
				t.Parallel()
				runBlock(t, block[1], block[2])
			})
		}
	}
}

// TestBullMQGuide runs the page's TypeScript program. Its Python programs are files, which pytasks runs.
func TestBullMQGuide(t *testing.T) {
	t.Parallel()
	blocks := codeBlock.FindAllStringSubmatch(readSource(t, "docs/guides/celery-and-bullmq.md"), -1)
	last := blocks[len(blocks)-1]
	runBlock(t, last[1], last[2])
}

// TestTypeScriptTelemetry runs the tests in the telemetry folder.
func TestTypeScriptTelemetry(t *testing.T) {
	t.Parallel()
	argv := []string{"node", "--test-reporter=spec", installed("js/telemetry/tasks.test.mjs")}
	awaitExit(t, start(t, argv, "FANFOLD_BINARY="+fanfold), 0)
}

func runBlock(t *testing.T, language, text string) {
	if !strings.Contains(text, "Fanfold(") { // it is a test, which starts its broker
		awaitExit(t, startProgram(t, language, text), 0)
		return
	}
	url := startPlainNode(t)
	text = strings.NewReplacer("http://localhost:9094", url, "new Fanfold()", `new Fanfold({ urls: ["`+url+`"] })`, "Fanfold()", `Fanfold(["`+url+`"])`).Replace(text)
	if !strings.Contains(text, url) {
		t.Fatal("the program names another address")
	}
	p := startProgram(t, language, text)
	if match := subscribes.FindStringSubmatch(text); match != nil {
		queue := match[1] + match[2]
		await(t, "a job", func() bool { return len(get(t, url+"/v1/topics/"+queue+"/partitions/0/messages").Messages) > 0 })
		await(t, "an empty queue", func() bool { return get(t, url+"/v1/queues/"+queue).has(depth{}) })
		for _, dead := range get(t, url+"/v1/queues/"+queue+"/messages?state=dead").Messages {
			if !strings.Contains(text, `Reject("`+dead.Reason) {
				t.Errorf("a job has failed: %s", dead.Reason)
			}
		}
		must(t, p.Terminate())
	}
	awaitExit(t, p, 0)
}

// get returns an empty answer for a queue that does not exist yet.
func get(t *testing.T, url string) (a answer) {
	resp, err := (&http.Client{Timeout: patience}).Get(url)
	must(t, err)
	defer resp.Body.Close()
	must(t, json.NewDecoder(resp.Body).Decode(&a))
	return a
}

// TestMailExamples does not count the deliveries of orders: on a busy machine the examples' short time-out may end.
func TestMailExamples(t *testing.T) {
	t.Parallel()
	for language, path := range map[string]string{"ts": "examples/mail-typescript/mail.ts", "python": "examples/mail-python/mail.py"} {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			p := startProgram(t, language, readSource(t, path), "FANFOLD_URL="+startPlainNode(t))
			awaitExit(t, p, 0)
			want := map[string]bool{"order 3 at delivery 1": false, "dead letters: 1\n": true}
			for order := 1; order <= 8; order++ {
				want[fmt.Sprint("analytics: counted order ", order)] = true
				want[fmt.Sprint("mail: sent order ", order)] = order != 5
			}
			for text, printed := range want {
				if strings.Contains(p.Stdout(), text) != printed {
					t.Errorf("%q is printed: %v; want %v", text, !printed, printed)
				}
			}
		})
	}
}

// TestAwaitSuccess checks that the test helper of each library fails with the reason of a dead job.
func TestAwaitSuccess(t *testing.T) {
	t.Parallel()
	programs := map[string]string{
		"python": `
from threading import Thread
from fanfold import Reject
from fanfold.testing import Broker
with Broker() as broker:
    broker.client.declare("q")
    broker.client.publish("q", 1)
    Thread(target=broker.client.subscribe, args=("q", lambda job: Reject("torn"))).start()
    broker.await_success("q")`,
		"ts": `
import { Reject } from "fanfold";
import { startBroker } from "fanfold/testing";
const broker = await startBroker();
await broker.client.declare("q");
await broker.client.publish("q", 1);
void broker.client.subscribe("q", () => new Reject("torn"));
await broker.awaitSuccess("q").finally(broker.stop);`,
	}
	for language, text := range programs {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			p := startProgram(t, language, text)
			awaitExit(t, p, 1)
			if !regexp.MustCompile(`q has dead jobs:\s+q:\d+:0: torn`).MatchString(p.Stderr()) {
				t.Errorf("the failure does not name the job and its reason: %s", p.Stderr())
			}
		})
	}
}
