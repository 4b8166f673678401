package libraries

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// library is the command line of a driver.
type library struct {
	name string
	argv []string
}

// stage is one scenario with one library. It has a queue of its own.
type stage struct {
	*testing.T
	cluster *cluster
	library library
	queue   string
}

// settings are the fields of a queue in the HTTP API.
type settings map[string]any

func (s *stage) json(value any) string {
	text, err := json.Marshal(value)
	must(s.T, err)
	return string(text)
}

// create makes the queue. It finds duplicates, so that put can be repeated. Its usual time-out does not end
// on a busy machine, and hides no job that a library has forgotten to answer.
func (s *stage) create(with settings) {
	with["dedup_window"] = "1h"
	with["visibility"] = cmp.Or(with["visibility"], "1h")
	with["backoff"] = "10ms"
	with["partitions"] = cmp.Or(with["partitions"], 1)
	s.call("PUT /queues/Q", s.json(with))
}

// call sends a request in which Q stands for the queue.
func (s *stage) call(request, body string) answer {
	s.Helper()
	return s.cluster.call(s.T, strings.Replace(request, "/Q", "/"+s.queue, 1), body)
}

// put publishes tasks without the library.
func (s *stage) put(tasks ...Task) {
	var messages []map[string]any
	for _, task := range tasks {
		messages = append(messages, rawJob(task.Name, s.library.taskName(), s.json(task)))
	}
	s.call("POST /topics/Q/batch", s.json(map[string]any{"messages": messages}))
}

func (s *stage) gate(name string) string { return s.cluster.file(s.queue + "." + name) }
func (s *stage) open(name string)        { must(s.T, os.WriteFile(s.gate(name), nil, 0o600)) }

// held returns tasks that wait for a gate. Their names are its name with a letter.
func (s *stage) held(gate string, count int) (tasks []Task) {
	for i := range count {
		tasks = append(tasks, Task{Name: fmt.Sprintf("%s-%c", gate, 'a'+i), Do: Hold, Gate: s.gate(gate)})
	}
	return tasks
}

// drive starts the driver. Unless the plan has a login, it is that with the least rights for its verb.
func (s *stage) drive(plan Plan) *proctest.Process {
	if plan.URLs == nil {
		// With more addresses a library would leave a slow node, and the jobs of its last take would come again.
		plan.URLs = s.cluster.urls[:1]
	}
	plan.Brokers = s.cluster.brokers
	plan.CA = cmp.Or(plan.CA, s.cluster.ca())
	plan.Queue = s.queue
	plan.TaskName = cmp.Or(plan.TaskName, s.library.taskName())
	plan.Concurrency = max(plan.Concurrency, 1)
	if plan.Token == "" {
		users := map[Verb]string{Declare: admin, Work: worker, WorkBatches: worker, Inspect: worker, Forward: admin, Manage: admin}
		plan.User = cmp.Or(plan.User, users[plan.Verb], publisher)
		if plan.PasswordFile == "" {
			plan.Password = cmp.Or(plan.Password, s.cluster.password)
		}
	}
	return start(s.T, append(slices.Clone(s.library.argv), s.json(plan)))
}

func (s *stage) work(concurrency int) *proctest.Process {
	return s.drive(Plan{Verb: Work, Concurrency: concurrency})
}

// finish runs a plan that must succeed.
func (s *stage) finish(plan Plan) *proctest.Process {
	s.Helper()
	p := s.drive(plan)
	awaitExit(s.T, p, 0)
	return p
}

// stop ends a worker in an orderly way. Only then is its output complete.
func (s *stage) stop(p *proctest.Process) {
	s.Helper()
	must(s.T, p.Terminate())
	awaitExit(s.T, p, 0)
}

// lines returns the rest of each line that begins with a prefix, as words.
func lines(p *proctest.Process, prefix string) (found [][]string) {
	for line := range strings.Lines(p.Stdout()) {
		if rest, ok := strings.CutPrefix(line, prefix); ok && strings.HasSuffix(rest, "\n") {
			found = append(found, strings.Fields(rest))
		}
	}
	return found
}

func (s *stage) awaitLines(p *proctest.Process, prefix string, count int) [][]string {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), patience)
	defer cancel()
	if p.Await(ctx, func(string) bool { return len(lines(p, prefix)) >= count }) != nil {
		s.Fatalf("%s has not printed %q %d times", s.library.name, prefix, count)
	}
	return lines(p, prefix)
}

// staysRunning lets time pass in which a program must not end.
func (s *stage) staysRunning(p *proctest.Process, d time.Duration) {
	s.Helper()
	select {
	case <-p.Done():
		s.Fatalf("%s has ended too early", s.library.name)
	case <-time.After(d):
	}
}

// starts lists what handlers have begun, as NAME/DELIVERIES in the order of the alphabet.
func starts(workers ...*proctest.Process) string {
	var all []string
	for _, p := range workers {
		for _, words := range lines(p, "start ") {
			all = append(all, words[0]+"/"+words[1])
		}
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

// equal compares a value as it is printed.
func (s *stage) equal(what string, got any, want string) {
	s.Helper()
	if fmt.Sprint(got) != want {
		s.Errorf("%s, %s: %v; want %s", s.library.name, what, got, want)
	}
}

type depth struct{ ready, locked, delayed int }

func (a answer) has(want depth) bool {
	return a.Ready != nil && a.Locked != nil && a.Delayed != nil && want == depth{*a.Ready, *a.Locked, *a.Delayed}
}

func (s *stage) awaitDepth(want depth) {
	s.Helper()
	await(s.T, fmt.Sprintf("%s to have %+v", s.queue, want), func() bool { return s.call("GET /queues/Q", "").has(want) })
}

// awaitDeadLetter waits for one with a key, and checks that its reason has a text.
func (s *stage) awaitDeadLetter(key, reason string) {
	s.Helper()
	await(s.T, "the dead letter "+key, func() bool {
		dead := s.call("GET /queues/Q/messages?state=dead", "").Messages
		i := slices.IndexFunc(dead, func(r record) bool { return r.Key == key })
		if i >= 0 && !strings.Contains(dead[i].Reason, reason) {
			s.Errorf("the dead letter %s has the reason %q; want %q in it", key, dead[i].Reason, reason)
		}
		return i >= 0
	})
}

// awaitDueInAnHour waits until the job with a key is delayed for about that long.
func (s *stage) awaitDueInAnHour(key string) {
	s.Helper()
	await(s.T, key+" to be due in an hour", func() bool {
		return slices.ContainsFunc(s.call("GET /queues/Q/messages?state=delayed", "").Messages, func(r record) bool {
			return r.Key == key && time.Until(time.UnixMilli(r.Until)).Round(20*time.Minute) == time.Hour
		})
	})
}
