package libraries

import (
	"fmt"
	"strings"
)

// takeValues takes jobs one by one without the library, and returns their values without spaces.
func (s *stage) takeValues(count int) (values []string) {
	await(s.T, "the jobs", func() bool {
		for _, job := range s.call("POST /queues/Q/take?wait=5s&visibility=1h", "").Messages {
			values = append(values, strings.ReplaceAll(job.Value, " ", ""))
		}
		return len(values) == count
	})
	return values
}

func publishOptions(s *stage) {
	s.create(settings{"priorities": true})
	s.finish(Plan{Verb: Publish, Messages: withAllOptions})
	s.awaitAllOptions()
}

var withAllOptions = []Message{
	{Task: &Task{Name: "json"}, ID: "1"},
	{Text: "duplicate", ID: "1"},
	{Text: "grüße", ID: "2"},
	{Bytes: []byte{0xff, 0}, ID: "3"},
	{Text: "urgent", Priority: 9, ID: "4"},
	{Text: "delayed", Key: "later", DelaySeconds: 3600, ID: "5"},
}

func (s *stage) awaitAllOptions() {
	s.awaitDepth(depth{ready: 4, delayed: 1}) // a take waits at most a second for a job's duplicate check
	s.equal("values", s.takeValues(4), `[urgent {"name":"json"} grüße /wA=]`)
	s.awaitDueInAnHour("later")
	s.awaitDepth(depth{locked: 4, delayed: 1})
}

// The batch needs several requests over HTTP, and one of its messages has too long a delay.
func publishBatch(s *stage) {
	s.create(settings{})
	batch := make([]Message, 250)
	for i := range batch {
		batch[i] = Message{Text: fmt.Sprint(i), ID: fmt.Sprint(i)}
	}
	batch[120].DelaySeconds = 400 * 24 * 3600
	p := s.finish(Plan{Verb: PublishBatch, Messages: batch})
	s.equal("failures", lines(p, "failed"), "[[120]]")
	s.equal("the first values", s.takeValues(3), "[0 1 2]")
	s.awaitDepth(depth{ready: 246, locked: 3})
}

// Declaring a queue again disturbs no job, and a second group gets all jobs too.
func declareAndFanOut(s *stage) {
	s.finish(Plan{Verb: Declare})
	s.equal("the retries", s.retrySettings(), "14 1000")
	s.put(Task{Name: "a"}, Task{Name: "b"}, Task{Name: "c"})
	s.takeValues(1)
	s.awaitDepth(depth{ready: 2, locked: 1})
	s.equal("the depth", lines(s.finish(Plan{Verb: Declare}), "depth"), "[[2 1]]")

	group := s.queue + "-billing"
	s.finish(Plan{Verb: Declare, Group: group})
	w := s.drive(Plan{Verb: Work, Group: group})
	s.awaitLines(w, "start", 3)
	s.stop(w)
	s.equal("starts", starts(w), "a/1 b/1 c/1")
	s.awaitDepth(depth{ready: 2, locked: 1})
}

func tokenAndTrace(s *stage) {
	const trace = "00-0123456789abcdef0123456789abcdef-0123456789abcdef-01"
	s.create(settings{})
	s.finish(Plan{Verb: Publish, Token: s.cluster.token(s.T, publisher), Traceparent: trace, Messages: []Message{{Task: &Task{Name: "a"}, ID: "a"}}})
	w := s.drive(Plan{Verb: Work, Token: s.cluster.token(s.T, worker)})
	s.equal("the traceparent", s.awaitLines(w, "start a", 1)[0][2:], "["+trace+"]")
	s.awaitDepth(depth{})
}
