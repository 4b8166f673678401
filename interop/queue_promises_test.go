package interop

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/interop/broker"
)

// TestQueuePromises runs three workers of docs/guides/queue-workers.md, and of franz-go, at their defaults. They get
// a burst of slow jobs, and then ten deploys under load. Each job runs once, and none is a dead letter.
func TestQueuePromises(t *testing.T) {
	fanfold, ok := suite.kind.(broker.Fanfold)
	if !ok {
		t.Skip("only Fanfold paces workers")
	}
	var all sync.WaitGroup // they sleep most of the time, so all run at once on few cores too
	for _, language := range []string{"java", "python", "c", "franz-go"} {
		all.Go(func() {
			t.Run(language, func(t *testing.T) {
				s := &jobStory{t: t, fanfold: fanfold.Binary, queue: "promises-" + language}
				// One worker alone would take one and a half lock times for the burst.
				if s.work = 400 * time.Millisecond; suite.full {
					s.work = 1500 * time.Millisecond
				}
				s.run("queue", "create", s.queue, "--partitions", "4", "--visibility", (20 * s.work).String(), "-c", "share.assignment.interval.ms=0")
				s.start = s.starter(language)
				s.burst()
				s.deploys()
			})
		})
	}
	all.Wait()
}

// jobStory is a queue whose jobs are the numbers from 1 on. Workers print their squares.
type jobStory struct {
	t         *testing.T
	fanfold   string
	queue     string
	work      time.Duration // of a job
	start     func(out io.Writer) (stop func())
	published int
	outputs   []*output // of all workers that were started
	stops     []func()
}

// run runs the command line, and returns what it prints.
func (s *jobStory) run(args ...string) []byte {
	s.t.Helper()
	cmd := exec.CommandContext(s.t.Context(), s.fanfold, append(args, "-b", suite.broker.Addr)...)
	cmd.Stderr = s.t.Output()
	out, err := cmd.Output()
	if err != nil {
		s.t.Fatalf("fanfold %q: %v", args, err)
	}
	return out
}

// starter returns a function that starts a worker. Its stop ends the worker as a deploy does.
func (s *jobStory) starter(language string) func(io.Writer) (stop func()) {
	if language == "franz-go" {
		return s.startFranz
	}
	page, err := os.ReadFile("../docs/guides/queue-workers.md")
	if err != nil {
		s.t.Fatal(err)
	}
	ms := s.work.Milliseconds()
	program := strings.NewReplacer("localhost:9092", suite.broker.Addr, `"numbers"`, `"`+s.queue+`"`,
		"System.out.println(", fmt.Sprintf("Thread.sleep(%d); System.out.println(", ms), "String[] args)", "String[] args) throws Exception",
		"print(int(", fmt.Sprintf("threading.Event().wait(%d / 1000); print(int(", ms),
		`printf("%ld`, fmt.Sprintf(`usleep(%d * 1000); printf("%%ld`, ms), "#include <stdlib.h>", "#include <stdlib.h>\n#include <unistd.h>",
	).Replace(printedWorker(s.t, string(page), language))
	command := workerLanguages[language](s.t, program)
	return func(out io.Writer) func() {
		cmd := exec.CommandContext(s.t.Context(), command[0], append(command[1:len(command):len(command)], s.queue)...)
		cmd.Stdout, cmd.Stderr = out, s.t.Output()
		if err := cmd.Start(); err != nil {
			s.t.Fatal(err)
		}
		return func() {
			_ = cmd.Process.Signal(syscall.SIGTERM) // at the end of the test it is killed already
			_ = cmd.Wait()                          // Java's exit status is that of the signal
		}
	}
}

func (s *jobStory) startFranz(out io.Writer) (stop func()) {
	cl, err := kgo.NewClient(kgo.SeedBrokers(suite.broker.Addr), kgo.ConsumeTopics(s.queue), kgo.ShareGroup(s.queue))
	if err != nil {
		s.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(s.t.Context())
	var working sync.WaitGroup
	working.Go(func() {
		defer cl.Close()
		for ctx.Err() == nil {
			for _, r := range cl.PollFetches(ctx).Records() {
				<-time.After(s.work)
				n, _ := strconv.Atoi(string(r.Value)) // all are numbers
				fmt.Fprintln(out, n*n)
				r.Ack(kgo.AckAccept)
			}
		}
	})
	return func() { cancel(); working.Wait() }
}

func (s *jobStory) hire() *output {
	out := &output{}
	stop := sync.OnceFunc(s.start(out))
	s.t.Cleanup(stop)
	s.outputs, s.stops = append(s.outputs, out), append(s.stops, stop)
	return out
}

// publish publishes jobs in one batch.
func (s *jobStory) publish(jobs int) {
	var values []string
	for range jobs {
		s.published++
		values = append(values, strconv.Itoa(s.published))
	}
	send(s.t, suite.broker, s.queue, values...)
}

// runs returns how often each job was done, by its square.
func (s *jobStory) runs() map[string]int {
	runs := map[string]int{}
	for _, out := range s.outputs {
		for _, line := range out.lines() {
			runs[line]++
		}
	}
	return runs
}

// await polls until something is the case.
func (s *jobStory) await(what string, done func() bool) {
	s.t.Helper()
	for deadline := time.Now().Add(workWithin); !done(); <-time.After(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.t.Fatalf("%s: not within %v\n%s", what, workWithin, s.run("queue", "describe", s.queue))
		}
	}
}

// check waits until the queue is empty, and checks that each job has run once.
func (s *jobStory) check(story string) {
	s.t.Helper()
	s.await("all jobs are done", func() bool { return len(s.runs()) == s.published })
	s.await("the queue is empty, and has no dead letters", func() bool {
		var q struct {
			Ready, Locked, Delayed, Dying int
			Dead                          int `json:"dead_letters"`
		}
		if err := json.Unmarshal(s.run("queue", "describe", s.queue, "-o", "json"), &q); err != nil {
			s.t.Fatal(err)
		}
		return q.Ready+q.Locked+q.Delayed+q.Dying+q.Dead == 0
	})
	for square, n := range s.runs() {
		if n != 1 {
			s.t.Errorf("%s: the job that prints %s has run %d times", story, square, n)
		}
	}
}

// burst publishes 30 jobs into one partition, when each worker has shown that it is there.
func (s *jobStory) burst() {
	var before [3]int
	for range before {
		s.hire()
	}
	s.await("each worker has done a job", func() bool {
		if len(s.runs()) < s.published {
			return false
		}
		for i, out := range s.outputs {
			before[i] = len(out.lines())
		}
		if min(before[0], before[1], before[2]) > 0 {
			return true
		}
		s.publish(3)
		return false
	})
	s.publish(30)
	s.check("burst")
	var did []int
	for i, out := range s.outputs {
		did = append(did, len(out.lines())-before[i])
	}
	if s.t.Logf("the workers did %v of 30 jobs", did); min(did[0], did[1], did[2]) < 5 {
		s.t.Error("a worker has had less than half of its share")
	}
}

// deploys replaces the oldest worker ten times, while jobs wait all the time.
func (s *jobStory) deploys() {
	for i := range 10 {
		next := s.hire()
		s.await("a new worker has done a job", func() bool {
			if s.published-len(s.runs()) < 8 {
				s.publish(8)
			}
			return len(next.lines()) > 0
		})
		s.stops[i]()
	}
	s.check("deploys")
	s.t.Logf("%d jobs in all", s.published)
}
