package interop

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/fanfold/fanfold/interop/broker"
)

// A block is a fenced block of code in a page of the manual.
type block struct{ language, text string }

var fenced = regexp.MustCompile("(?ms)^```(\\w+)\n(.*?)^```$")

func blocksOf(text string) (all []block) {
	for _, match := range fenced.FindAllStringSubmatch(text, -1) {
		all = append(all, block{match[1], match[2]})
	}
	return all
}

// readPage reads a page of docs, with each printed address replaced by the one that follows it.
func readPage(t *testing.T, name string, addresses ...string) string {
	t.Helper()
	page, err := os.ReadFile(filepath.Join("..", "docs", "guides", name))
	if err != nil {
		t.Fatal(err)
	}
	return strings.NewReplacer(addresses...).Replace(string(page))
}

// runPrinted runs a block of bash or Python, and returns its standard output. It inherits no variable
// but PATH, and no home. So it has no credentials, profile or proxy of the user.
func runPrinted(t *testing.T, b block, env []string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), workWithin)
	defer cancel()
	argv := map[string][]string{"bash": {"bash", "-eo", "pipefail"}, "python": {filepath.Join(suite.work, "venv", "bin", "python")}}[b.language]
	if argv == nil {
		t.Fatalf("a block in %s cannot be run", b.language)
	}
	cmd := exec.CommandContext(ctx, argv[0], append(append(argv[1:], "-c", b.text), args...)...)
	var stderr bytes.Buffer
	cmd.Dir, cmd.Stderr, cmd.WaitDelay = t.TempDir(), &stderr, 3*time.Second
	cmd.Env = append([]string{"HOME=" + cmd.Dir, "PATH=" + os.Getenv("PATH"), "AWS_EC2_METADATA_DISABLED=true"}, env...)
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v\n%s%s", err, out, &stderr)
	}
	return string(out)
}

// An example is what docs/reference/protocol-examples.md has for one concept and one protocol.
type example struct {
	name   string
	blocks []block // each with the set-up of its protocol
	prints string  // what the last block must print
}

// examplesOf reads docs/reference/protocol-examples.md. Each <details> is an example. A block of text is the output of the
// examples of its chapter, or of the one that it stands in.
func examplesOf(page string) (all []example) {
	setUp := map[[2]string]string{} // by protocol and language
	for _, chapter := range strings.Split(page, "\n## ")[1:] {
		title, _, _ := strings.Cut(chapter, "\n")
		parts := strings.Split(chapter, "<details><summary>")
		for _, part := range parts[1:] {
			protocol := part[:strings.IndexAny(part, ":<")]
			e := example{name: title + "/" + protocol}
			for _, b := range blocksOf(parts[0] + part) {
				key := [2]string{protocol, b.language}
				switch {
				case title == "Set-up":
					setUp[key] = b.text
				case b.language == "text":
					e.prints = b.text
				default:
					e.blocks = append(e.blocks, block{b.language, setUp[key] + b.text})
				}
			}
			if len(e.blocks) > 0 {
				all = append(all, e)
			}
		}
	}
	return all
}

// TestConcepts runs every program of docs/reference/protocol-examples.md on one broker. Each prints what the page says,
// and has finished its jobs.
func TestConcepts(t *testing.T) {
	kind, ok := suite.kind.(broker.Fanfold)
	if !ok {
		t.Skip("only Fanfold speaks all four protocols")
	}
	api, sqs, amqp := freeAddress(t), freeAddress(t), freeAddress(t)
	kind.Flags = []string{"--http-listen", api, "--sqs=" + sqs, "--amqp=" + amqp, "--set", "offsets.topic.num.partitions=2"}
	b := startOwn(t, kind)
	bin := t.TempDir()
	if err := os.Symlink(kind.Binary, filepath.Join(bin, "fanfold")); err != nil {
		t.Fatal(err)
	}
	env := []string{"PATH=" + bin + string(filepath.ListSeparator) + os.Getenv("PATH"), "FANFOLD_BROKERS=" + b.Addr}

	examples := examplesOf(readPage(t, "../reference/protocol-examples.md", "localhost:9092", b.Addr, "localhost:9094", api, "localhost:9324", sqs, "localhost:5672", amqp))
	if want := 7*4 + 1; len(examples) != want { // only Kafka has consumer groups
		t.Fatalf("the page has %d examples, want %d", len(examples), want)
	}
	var running sync.WaitGroup
	turns := make(chan struct{}, 8) // more than t.Parallel allows on two cores: many programs mostly wait
	for _, e := range examples {
		turns <- struct{}{}
		running.Go(func() {
			defer func() { <-turns }()
			t.Run(e.name, func(t *testing.T) {
				var got string
				for _, b := range e.blocks {
					got = runPrinted(t, b, env)
				}
				if got != e.prints || got == "" {
					t.Errorf("it prints %q, and the page says %q", got, e.prints)
				}
			})
		})
	}
	running.Wait()
	eventually(t, "the examples leave jobs", func() string { return leftByExamples(t, api) })
}

// leftByExamples names the queues that have more or fewer jobs than their examples should leave.
func leftByExamples(t *testing.T, api string) (wrong string) {
	t.Helper()
	var list struct {
		Queues []struct {
			Group                  string
			Ready, Locked, Delayed int
		}
	}
	if err := json.Unmarshal(callHTTP(t, "GET", "http://"+api+"/v1/queues?max=1000", ""), &list); err != nil {
		t.Fatal(err)
	}
	for _, q := range list.Queues {
		want := 0
		switch {
		case q.Group == "kafka-slow":
			continue // on a busy machine, its lock of one second may end before the acknowledgement
		case strings.HasPrefix(q.Group, "dlq.") && strings.HasSuffix(q.Group, "-answers"):
			want = 1
		case !strings.HasPrefix(q.Group, "dlq.") && strings.HasSuffix(q.Group, "-backlog"):
			want = 2
		}
		if q.Ready+q.Locked+q.Delayed != want {
			wrong += " " + q.Group
		}
	}
	return wrong
}

// eventually polls until check has no complaint.
func eventually(t *testing.T, what string, check func() (complaint string)) {
	t.Helper()
	for end := time.Now().Add(workWithin); ; <-time.After(100 * time.Millisecond) {
		complaint := check()
		if complaint == "" {
			return
		}
		if t.Failed() || time.Now().After(end) {
			t.Fatalf("%s: %s", what, complaint)
		}
	}
}

func freeAddress(t *testing.T) string {
	t.Helper()
	address, err := broker.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	return address
}
