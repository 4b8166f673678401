package interop

import (
	"encoding/hex"
	"encoding/json"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// accessTable is what Apache Kafka answers to people with different rights. It is stored for the
// tests of package broker, which send the same requests to Fanfold in each run, without Kafka.
type accessTable struct {
	People   map[string][]accessRule
	Requests []*accessAnswers
}

type accessRule struct {
	Kind kmsg.ACLResourceType
	Name string
	Op   kmsg.ACLOperation
	Deny bool
}

type accessAnswers struct {
	Key, Version int16
	Topic        string              // that it is about
	Body         string              // hexadecimal
	Answers      map[string][]string // who gets which
}

func newAccessTable() *accessTable {
	t := &accessTable{People: map[string][]accessRule{}}
	for name, rules := range people {
		t.People[name] = []accessRule{}
		for _, r := range rules {
			t.People[name] = append(t.People[name], accessRule{r.kind, r.name, r.op, r.deny})
		}
	}
	return t
}

// add takes the answer that somebody got to the request at this place among those about a topic.
func (t *accessTable) add(at int, req kmsg.Request, topic, who string, answer []string) {
	var entry *accessAnswers
	for _, r := range t.Requests {
		if r.Topic != topic {
			continue
		}
		if at--; at < 0 {
			entry = r
			break
		}
	}
	if entry == nil {
		entry = &accessAnswers{Key: req.Key(), Version: req.GetVersion(), Topic: topic, Body: hex.EncodeToString(req.AppendTo(nil)), Answers: map[string][]string{}}
		t.Requests = append(t.Requests, entry)
	}
	text := strings.Join(answer, "; ")
	entry.Answers[text] = append(entry.Answers[text], who)
}

// hold compares with the stored table, or writes it with FANFOLD_REWRITE.
func (t *accessTable) hold(test *testing.T) {
	test.Helper()
	path := filepath.Join("..", "broker", "testdata", "access.json")
	if os.Getenv("FANFOLD_REWRITE") != "" {
		text, err := json.Marshal(t)
		if err != nil {
			test.Fatal(err)
		}
		lines := strings.ReplaceAll(string(text), `{"Key":`, "\n"+`{"Key":`) // a line for each request
		if err := os.WriteFile(path, []byte(lines+"\n"), 0o644); err != nil {
			test.Fatal(err)
		}
		return
	}
	text, err := os.ReadFile(path)
	if err != nil {
		test.Fatal(err)
	}
	var stored accessTable
	if err := json.Unmarshal(text, &stored); err != nil {
		test.Fatal(err)
	}
	same := len(stored.Requests) == len(t.Requests) && reflect.DeepEqual(stored.People, t.People)
	for i := range t.Requests {
		same = same && reflect.DeepEqual(stored.Requests[i].Answers, t.Requests[i].Answers)
	}
	if !same {
		test.Errorf("%s is not what Apache Kafka answers: FANFOLD_REWRITE=1 writes it anew", path)
	}
}
