package libraries

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// history returns the attempts of a task that a worker has started.
func (s *stage) history(w *proctest.Process, task string) []queuewire.Attempt {
	s.Helper()
	name := s.awaitLines(w, "start "+task+" ", 1)[0][1]
	attempts := s.call("GET /jobs/"+name, "").History.Attempts
	if len(attempts) == 0 {
		s.Fatalf("%s has no history", task)
	}
	return attempts
}

// outcomes lists how attempts ended. Those that do not count towards the delivery limit are in parentheses.
func outcomes(attempts []queuewire.Attempt) string {
	var words []string
	for _, a := range attempts {
		if a.Counted {
			words = append(words, a.Outcome.String())
		} else {
			words = append(words, fmt.Sprintf("(%s)", a.Outcome))
		}
	}
	return strings.Join(words, " ")
}

// counted returns the attempts that count towards the delivery limit. On a busy machine a short lock may expire,
// which adds an attempt that does not count.
func counted(attempts []queuewire.Attempt) []queuewire.Attempt {
	return slices.DeleteFunc(attempts, func(a queuewire.Attempt) bool { return !a.Counted })
}

func (s *stage) contains(what, got, want string) {
	s.Helper()
	if !strings.Contains(got, want) {
		s.Errorf("%s, %s: %q; want %q in it", s.library.name, what, got, want)
	}
}

func errorDetails(s *stage) {
	s.create(settings{"max_deliveries": 1})
	s.put(Task{Name: "print", Do: Throw})
	w := s.work(1)
	s.awaitDeadLetter("print", "tray 2")
	attempts := s.history(w, "print")
	s.equal("the history", outcomes(attempts), "failed")
	s.contains("the error's type", attempts[0].Error.Type, "PaperJam")
	s.equal("the error's message", attempts[0].Error.Message, "tray 2")
	s.contains("the stack trace", attempts[0].Error.Stack, "feed")
	s.contains("the worker", attempts[0].Worker, " on ")
}

// Ordinary errors never make a job run alone, so all four last attempts hold a handler at the same time.
func lastAttempts(s *stage) {
	s.create(settings{"max_deliveries": 3})
	tasks := s.held("last", 4)
	for i := range tasks {
		tasks[i].Failures = 2
	}
	s.put(tasks...)
	w := s.work(len(tasks))
	for _, task := range tasks {
		s.awaitLines(w, "attempt "+task.Name+" 3", 1)
		s.equal("the history", outcomes(s.history(w, task.Name)[:2]), "failed failed")
	}
	s.open("last")
	s.awaitDepth(depth{})
}

// A long job survives more deploys than its queue allows deliveries.
func deploys(s *stage) {
	s.create(settings{"max_deliveries": 2})
	s.put(s.held("long", 1)...)
	var w *proctest.Process
	for range 3 {
		w = s.drive(Plan{Verb: Work, GraceMillis: 100})
		s.equal("the attempt", s.awaitLines(w, "attempt long-a ", 1), "[[1]]")
		s.stop(w)
	}
	s.awaitDepth(depth{ready: 1})
	s.equal("the history", outcomes(s.history(w, "long-a")), "(interrupted) (interrupted) (interrupted)")
}

// A supervisor kills a worker whose handler outlasts the shutdown. The lock's end shows that the worker has extended
// the job. It does so twice, so the second extension began after the shutdown.
func killedInShutdown(s *stage) {
	s.create(settings{"max_deliveries": 1, "visibility": "6s"})
	s.put(s.held("long", 1)...)
	w := s.work(1)
	name := s.awaitLines(w, "start long-a ", 1)[0][1]
	must(s.T, w.Terminate())
	for range 2 {
		before := s.call("GET /jobs/"+name, "").Until
		await(s.T, "an extension", func() bool { return s.call("GET /jobs/"+name, "").Until > before+500 })
	}
	w.Kill()
	s.awaitDepth(depth{ready: 1})
	s.equal("the history", outcomes(s.history(w, "long-a")), "(interrupted)")
}

// The grace period is an hour, so the handler can only have reacted to the beginning of the shutdown.
func snoozeAtShutdown(s *stage) {
	s.create(settings{"max_deliveries": 1})
	s.put(Task{Name: "polite", Do: Yield})
	w := s.drive(Plan{Verb: Work, GraceMillis: 3_600_000})
	s.awaitLines(w, "start polite", 1)
	s.stop(w)
	s.awaitDueInAnHour("polite")
	s.equal("the history", outcomes(s.history(w, "polite")), "(snoozed)")
}

// Only one delivery is allowed, so a failure would make a dead letter.
func errorsInShutdown(s *stage) {
	s.create(settings{"max_deliveries": 1})
	s.put(Task{Name: "during", Do: FailInShutdown})
	w := s.work(2)
	s.awaitLines(w, "start during", 1)
	s.put(Task{Name: "before", Do: FailWithSignal})
	awaitExit(s.T, w, 0)
	for _, task := range []string{"during", "before"} {
		attempts := s.history(w, task)
		s.equal("the history", outcomes(attempts), "(interrupted)")
		s.contains("the error's message", attempts[0].Error.Message, "out of paper")
	}
	s.awaitDepth(depth{ready: 2})
}

// The five other jobs take longer than the guilty one, so they only finish if they do not run beside it.
// Over HTTP each crash takes a visibility timeout to be noticed, which is why that is so short.
func crashingJob(s *stage) {
	s.create(settings{"max_deliveries": 3, "visibility": "3s"})
	tasks := []Task{{Name: "guilty", Do: Crash, SleepMillis: 100}}
	for i := range 5 {
		tasks = append(tasks, Task{Name: fmt.Sprint("innocent-", i), SleepMillis: 400})
	}
	s.put(tasks...)
	first := s.work(len(tasks))
	w := first
	await(s.T, "all jobs to end", func() bool {
		if !w.Running() {
			w = s.work(len(tasks))
		}
		return s.call("GET /queues/Q", "").has(depth{})
	})
	s.awaitDeadLetter("guilty", "")
	for _, dead := range s.call("GET /queues/Q/messages?state=dead", "").Messages {
		s.equal("a dead letter", dead.Key, "guilty")
	}
	attempts := s.history(first, "guilty")
	s.equal("the first attempt", outcomes(attempts[:1]), "(worker_lost)")
	s.equal("the attempts that count", outcomes(counted(attempts)), "worker_lost worker_lost worker_lost")
}

func timedOutJob(s *stage) {
	s.create(settings{"max_deliveries": 2, "max_running_time": "1s", "visibility": shortTimeOut.String()})
	s.put(s.held("slow", 1)...)
	w := s.work(1)
	s.awaitDeadLetter("slow-a", queuewire.RanTooLong)
	s.equal("the cause", s.awaitLines(w, "stopped slow-a", 1)[0], "[ran_too_long]")
	s.equal("the history", outcomes(s.history(w, "slow-a")), "timed_out timed_out")
}

// The hanging handler has one of two slots, so the later attempts fail without taking the other slot too.
func hangingJob(s *stage) {
	s.create(settings{"max_deliveries": 3, "max_running_time": "1s", "visibility": "5s"})
	s.put(Task{Name: "stuck", Do: Hang})
	w := s.work(2)
	s.awaitDeadLetter("stuck", "")
	s.equal("the history", outcomes(counted(s.history(w, "stuck"))), "timed_out failed failed")
	s.put(Task{Name: "next"})
	s.awaitLines(w, "start next", 1)
}

// The lock lasts an hour and one delivery is allowed, so the job only runs if the worker abandons the take.
func lostTake(s *stage) {
	s.create(settings{"max_deliveries": 1})
	s.put(Task{Name: "job"})
	var dropped atomic.Bool
	proxy := s.proxy(func(path string, body []byte) bool {
		return strings.HasSuffix(path, "/take") && bytes.Contains(body, []byte(`"job"`)) && !dropped.Swap(true)
	})
	w := s.drive(Plan{Verb: Work, URLs: []string{proxy}})
	s.awaitLines(w, "start job", 1)
	s.awaitDepth(depth{})
	s.stop(w)
	s.equal("starts", starts(w), "job/1")
	s.equal("a response was dropped", dropped.Load(), "true")
}

// proxy returns the URL of a proxy for the first node. It closes the connection instead of forwarding a response
// for which drop returns true.
func (s *stage) proxy(drop func(path string, body []byte) bool) string {
	node, err := url.Parse(s.cluster.urls[0])
	must(s.T, err)
	certificate, err := tls.LoadX509KeyPair(s.cluster.file("tls/node-1/tls.crt"), s.cluster.file("tls/node-1/tls.key"))
	must(s.T, err)
	server := httptest.NewUnstartedServer(&httputil.ReverseProxy{
		Transport: s.cluster.http.Transport,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(node)
			r.Out.Header.Del("Accept-Encoding") // drop reads the body
		},
		ModifyResponse: func(resp *http.Response) error {
			defer resp.Body.Close()
			body, err := io.ReadAll(resp.Body)
			if err == nil && drop(resp.Request.URL.Path, body) {
				return errors.New("the response is dropped")
			}
			resp.Body = io.NopCloser(bytes.NewReader(body))
			return err
		},
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
	})
	server.TLS = &tls.Config{Certificates: []tls.Certificate{certificate}}
	server.StartTLS()
	s.Cleanup(server.Close)
	return server.URL
}
