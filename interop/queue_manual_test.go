package interop

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/interop/broker"
)

// TestQueueManual runs the workers that docs/guides/queue-workers.md has for other languages: three of one group
// share the jobs, another group gets all of them, and a bad one becomes a dead letter alone.
func TestQueueManual(t *testing.T) {
	page, err := os.ReadFile("../docs/guides/queue-workers.md")
	if err != nil {
		t.Fatal(err)
	}
	for language, prepare := range workerLanguages {
		t.Run(language, func(t *testing.T) {
			queue := "numbers-" + language
			b := suite.broker
			program := printedWorker(t, string(page), language)
			program = strings.NewReplacer("localhost:9092", b.Addr, `"numbers"`, `"`+queue+`"`).Replace(program)
			command := prepare(t, program)
			newTopic(t, b, queue, 1)
			letters := newTopic(t, b, "dlq."+queue, 1)
			alterTopic(t, b, letters, "errors.deadletterqueue.group.enable", "true")
			groups := []string{queue, queue + "-too"}
			for _, group := range groups {
				configureGroup(t, b, group, "share.auto.offset.reset", "earliest", "errors.deadletterqueue.topic.name", letters)
			}
			send(t, b, queue, "1", "2", "three", "4", "5")
			shared := startWorkers(t, 3, append(slices.Clip(command), groups[0]))
			alone := startWorkers(t, 1, append(slices.Clip(command), groups[1]))
			shared.await(4)
			alone.await(4)
			for _, group := range groups {
				finished(t, b, group, queue)
			}
			for name, output := range map[string]*output{"three workers": shared, "another group": alone} {
				if got := output.lines(); !slices.Equal(got, []string{"1", "16", "25", "4"}) {
					t.Errorf("%s printed %q", name, got)
				}
			}
			for _, r := range readRecords(t, b, letters, len(groups)) {
				if string(r.Value) != "three" {
					t.Errorf("a dead letter is %q", r.Value)
				}
			}
		})
	}
}

// workerLanguages make a program ready to run, and return its command.
var workerLanguages = map[string]func(t *testing.T, program string) (command []string){
	"java": javaWorker, "python": pythonWorker, "c": cWorker,
}

// written writes a program to a file of that name.
func written(t *testing.T, name, program string) (file string) {
	t.Helper()
	file = filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(file, []byte(program), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func pythonWorker(t *testing.T, program string) []string {
	return []string{filepath.Join(suite.work, "venv", "bin", "python"), written(t, "worker.py", program)}
}

func javaWorker(t *testing.T, program string) []string {
	t.Helper()
	home, err := jdk()
	if err != nil {
		t.Fatal(err)
	}
	file, libraries := written(t, "Worker.java", program), filepath.Join(suite.work, "java-lib", "*")
	compile(t, filepath.Join(home, "bin", "javac"), "-cp", libraries, file)
	return []string{
		filepath.Join(home, "bin", "java"), "-Xmx128m", "-XX:+UseSerialGC", noPerfFile, "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
		"-cp", libraries + ":" + filepath.Dir(file), "Worker",
	}
}

// cWorker builds the program with the librdkafka that Python's package has.
func cWorker(t *testing.T, program string) []string {
	t.Helper()
	libraries, err := filepath.Glob(filepath.Join(suite.work, "venv", "lib", "python*", "site-packages", "confluent_kafka.libs", "librdkafka*"))
	if err != nil || len(libraries) != 1 {
		t.Fatalf("Python's package has the libraries %q", libraries)
	}
	file := written(t, "worker.c", program)
	binary := strings.TrimSuffix(file, ".c")
	compile(t, "cc", "-Iclients/c", "-Wall", "-Werror", "-o", binary, file, libraries[0], "-Wl,-rpath,"+filepath.Dir(libraries[0]), "-Wl,--allow-shlib-undefined")
	return []string{binary}
}

func compile(t *testing.T, compiler string, args ...string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), compiler, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", compiler, err, out)
	}
}

// printedWorker returns the first program of a language in the chapter about workers.
func printedWorker(t *testing.T, page, language string) string {
	t.Helper()
	_, chapter, _ := strings.Cut(page, "\n## Workers in other languages\n")
	_, program, ok := strings.Cut(chapter, "\n```"+language+"\n")
	program, _, _ = strings.Cut(program, "\n```\n")
	if !ok {
		t.Fatalf("docs/guides/queue-workers.md has no worker in %s", language)
	}
	return program + "\n"
}

// output collects what processes print.
type output struct {
	mu  sync.Mutex
	all bytes.Buffer
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.all.Write(p)
}

// await waits until so many lines are there. On a busy machine some programs take long to begin.
func (o *output) await(count int) {
	for deadline := time.Now().Add(programTime / 2); len(o.lines()) < count && time.Now().Before(deadline); <-time.After(20 * time.Millisecond) {
	}
}

// lines returns them in order.
func (o *output) lines() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Sorted(strings.FieldsSeq(o.all.String()))
}

// startWorkers runs a command several times until the test ends.
func startWorkers(t *testing.T, count int, command []string) *output {
	t.Helper()
	out := &output{}
	for range count {
		ctx, cancel := context.WithCancel(context.Background())
		cmd := exec.CommandContext(ctx, command[0], command[1:]...)
		cmd.Stdout, cmd.Stderr = out, t.Output()
		if err := cmd.Start(); err != nil {
			cancel()
			t.Fatal(err)
		}
		t.Cleanup(func() {
			cancel()
			_ = cmd.Wait() // it was killed
		})
	}
	return out
}

func alterTopic(t *testing.T, b *broker.Broker, topic, name, value string) {
	t.Helper()
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	res := kmsg.NewIncrementalAlterConfigsRequestResource()
	res.ResourceType, res.ResourceName = kmsg.ConfigResourceTypeTopic, topic
	res.Configs = append(res.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: &value})
	req.Resources = append(req.Resources, res)
	resp, err := req.RequestWith(t.Context(), plainClient(t, b))
	if err != nil || resp.Resources[0].ErrorCode != 0 {
		t.Fatalf("configure topic %s: %v, %+v", topic, err, resp)
	}
}

// readRecords reads so many records of a topic.
func readRecords(t *testing.T, b *broker.Broker, topic string, count int) []*kgo.Record {
	t.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.Addr), kgo.ConsumeTopics(topic))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(t.Context(), workWithin)
	defer cancel()
	var all []*kgo.Record
	for len(all) < count {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("%d of %d records came: %v", len(all), count, err)
		}
		all = append(all, fetches.Records()...)
	}
	return all
}
