package libraries

import (
	"fmt"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// rawMessage is a message of the HTTP API.
type rawMessage struct {
	Key      string   `json:"key"`
	Value    *string  `json:"value"`
	Encoding string   `json:"value_encoding,omitempty"`
	Headers  []header `json:"headers,omitempty"`
}

type header struct {
	Key   string `json:"key"`
	Value string `json:"value"`
}

// putRaw publishes messages without the library. One without an id may be stored twice, if the request is repeated.
func (s *stage) putRaw(messages ...rawMessage) {
	s.call("POST /topics/Q/batch", s.json(map[string]any{"messages": messages}))
}

// inspect runs Inspect until the queue is empty, and returns the words that it has printed for each key.
func (s *stage) inspect() map[string][]string {
	w := s.drive(Plan{Verb: Inspect})
	s.awaitLines(w, "job ", 1)
	s.awaitDepth(depth{})
	s.stop(w)
	seen := map[string][]string{}
	for _, words := range lines(w, "job ") {
		seen[words[0]] = words[1:]
	}
	return seen
}

// Jobs from SQS, AMQP, schedules and the command line often have no content type.
func untypedValues(s *stage) {
	s.create(settings{})
	s.putRaw(
		rawMessage{Key: "json", Value: new("[1]")},
		rawMessage{Key: "text", Value: new("a b")},
		rawMessage{Key: "binary", Value: new("/wA="), Encoding: "base64"},
		rawMessage{Key: "empty", Value: new("")},
		rawMessage{Key: "null"},
	)
	seen := s.inspect()
	for key, want := range map[string][2]string{
		"json": {"json", "0x5b315d"}, "text": {"text", "0x612062"}, "binary": {"bytes", "0xff00"}, "empty": {"text", "0x"}, "null": {"text", "0x"},
	} {
		if s.library.name == "go" {
			want[0] = "raw"
		}
		s.equal(key, seen[key], fmt.Sprintf("[%s %s id=]", want[0], want[1]))
	}
}

var tornJSON = rawMessage{
	Key: "torn", Value: new(`{"name": "to`), Headers: []header{{"content-type", "application/json"}, {queuewire.HeaderID, "torn"}},
}

// A job that cannot be decoded fails like any other, so it gets all its attempts.
func undecodableValue(s *stage) {
	s.create(settings{"max_deliveries": 2})
	s.putRaw(tornJSON)
	s.put(Task{Name: "good"})
	w := s.work(1)
	s.awaitDeadLetter("torn", "JSON")
	s.awaitDepth(depth{})
	s.stop(w)
	s.equal("starts", starts(w), "good/1")
	s.equal("attempts", len(s.call("GET /jobs/"+s.queue+":0:0", "").History.Attempts), "2")
}

// Queues that SQS and AMQP create have these settings. A rejected job would be lost there.
func undecodableKept(s *stage) {
	s.create(settings{"max_deliveries": -1, "dead_letter_topic": ""})
	s.putRaw(tornJSON)
	w := s.work(1)
	await(s.T, "a third attempt", func() bool { return len(s.call("GET /jobs/"+s.queue+":0:0", "").History.Attempts) >= 3 })
	s.stop(w)
	await(s.T, "the job to wait", func() bool {
		queue := s.call("GET /queues/Q", "")
		return queue.has(depth{ready: 1}) || queue.has(depth{delayed: 1})
	})
}

// A new job inherits ordinary headers, and none of queuewire.SingleJobHeaders.
func passedHeaders(s *stage) {
	target := s.queue + "-target"
	s.create(settings{})
	s.call("PUT /queues/"+target, `{"partitions": 1}`)
	headers := []header{{"tenant", "7"}, {"ce_id_like", "7"}}
	for _, name := range append([]string{queuewire.HeaderID, queuewire.HeaderTick}, queuewire.SingleJobHeaders...) {
		if strings.HasSuffix(name, ".") {
			name += "example"
		}
		headers = append(headers, header{name, "parent"})
	}
	s.putRaw(rawMessage{Key: "a", Value: new("1"), Headers: headers})
	w := s.drive(Plan{Verb: Forward, Target: target})
	s.awaitLines(w, "forwarded ", 1)
	s.stop(w)

	var inherited []string
	for _, h := range s.awaitRecord(target).Headers {
		if h.Value == "parent" || h.Value == "7" {
			inherited = append(inherited, h.Key)
		}
	}
	slices.Sort(inherited)
	s.equal("the inherited headers", inherited, "[ce_id_like tenant]")
}

// awaitRecord returns the first record of a topic with one partition.
func (s *stage) awaitRecord(topic string) record {
	var found []record
	await(s.T, "a record in "+topic, func() bool {
		found = s.call("GET /topics/"+topic+"/partitions/0/messages", "").Messages
		return len(found) > 0
	})
	return found[0]
}

// The id is in the first of queuewire.IDHeaders that is not empty. Of headers with the same name, the last one counts.
func jobIDs(s *stage) {
	s.call("PUT /queues/Q", `{"partitions": 1}`)
	var messages []rawMessage
	for i, name := range queuewire.IDHeaders {
		m := rawMessage{Key: name, Value: new("1")}
		for _, weaker := range queuewire.IDHeaders[i+1:] {
			m.Headers = append(m.Headers, header{weaker, "weaker"})
		}
		for _, stronger := range queuewire.IDHeaders[:i] {
			if stronger != queuewire.HeaderID { // HTTP refuses to publish an empty one
				m.Headers = append(m.Headers, header{stronger, ""})
			}
		}
		m.Headers = append(m.Headers, header{name, "earlier"}, header{name, "of-" + name})
		messages = append(messages, m)
	}
	s.putRaw(messages...)
	seen := s.inspect()
	for _, name := range queuewire.IDHeaders {
		if !slices.Contains(seen[name], "id=of-"+name) {
			s.Errorf("the job with its id in %s: %v", name, seen[name])
		}
	}
}

func middleware(s *stage) {
	s.create(settings{"max_deliveries": 1})
	s.put(
		Task{Name: "good"},
		Task{Name: "bad", Do: Fail},
		Task{Name: "forgiven", Do: Fail, Middleware: "forgive"},
		Task{Name: "barred", Middleware: "reject"},
	)
	w := s.drive(Plan{Verb: Work, Middleware: true})
	s.awaitDeadLetter("bad", "out of paper")
	s.awaitDeadLetter("barred", "not allowed")
	s.awaitDepth(depth{})
	s.stop(w)
	s.equal("starts", starts(w), "bad/1 forgiven/1 good/1")
	s.equal("dead letters", len(s.call("GET /queues/Q/messages?state=dead", "").Messages), "2")
	for name, leaves := range map[string]string{
		"good":     "[leave inner ok] [leave outer ok]",
		"bad":      "[leave inner failed] [leave outer failed]",
		"forgiven": "[leave inner failed] [leave outer ok]",
		"barred":   "[leave outer failed]",
	} {
		s.equal(name, lines(w, "middleware "+name+" "), "[[enter outer] [enter inner] "+leaves+"]")
	}
}
