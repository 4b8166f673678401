package declared

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"unicode/utf16"
)

func read(text string) (*Wanted, error) {
	return Read(strings.NewReader(text), func(file, _ string) (string, error) {
		if file == "missing" {
			return "", errors.New("no such file")
		}
		return "a-secret", nil
	})
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// asJSON returns the things of a file.
func asJSON(t *testing.T, text string) string {
	t.Helper()
	w, err := read(text)
	must(t, err)
	out, err := json.Marshal(fileOf(w))
	must(t, err)
	return string(out)
}

func fileOf(w *Wanted) *File {
	f := &File{}
	for _, e := range w.Entries {
		f.Add(e.Thing)
	}
	return f
}

var mistakes = map[string]string{
	"\n": "it is empty",
	"topics: [{name: a.b}]\nqueues: [{name: a_b}]":          "line 2: a.b and a_b differ only",
	"users: [{name: a, acls: [{allow: [read], topic: a}]}]": "allow takes no list",
	`{"rabbit_version": "4", "queues": [{"vhost": "/"},]}`:  "JSON",
	"queue:\n- name: a":                                                      `line 1: the file has no field "queue"; did you mean queues?`,
	"queues:\n- name: a\n  maxDeliveries: 7":                                 `line 3: an entry of queues has no field "maxDeliveries"; did you mean max_deliveries?`,
	"queues:\n- name: a\n  max_deliveries: 1.5":                              `line 3: max_deliveries is "1.5"; write a whole number`,
	"queues:\n- name: a\n  visibility: soon":                                 "line 3: visibility: ",
	"queues:\n- name: a\n  absent: maybe":                                    `line 3: absent is "maybe"; write true or false`,
	"queues:\n- name: a\n  ttl:":                                             "line 3: ttl has no value",
	"queues:\n- name: a\n  partitions: 0":                                    "line 3: partitions: there must be at least 1",
	"queues:\n- name: a\n  name: b":                                          `line 3: "name" is on line 2 too`,
	"queues:\n- name: a\n- name: a":                                          "line 3: queue a is on line 2 too",
	`{"queues": [{"name": "a", "vhost": "/"}], "topics": []}`:                `has no field "vhost"`,
	"queues:\n- fair: true":                                                  "line 2: an entry of queues needs the field name",
	"queues:\n- name: !env A":                                                "line 2: the tag !env",
	"queues:\n  name: a":                                                     "line 2: queues is a list",
	"queues:\n\t- name: a":                                                   "line 2: YAML is not indented with tabs",
	"queues:\n- name: a: b":                                                  "line 2: ",
	"queues:\n- name: caf\xe9":                                               "line 2",
	"users:\n- name: User:a\n  password_file: a":                             `line 2: name: write "a", without User:`,
	"users:\n- name: User:a\n  acls: []":                                     "without User:",
	"topics: [{name: a, replicas: 2}]\nqueues: [{name: a, replicas: 3}]":     "line 2: another entry gives topic a 2 replicas",
	"users:\n- name: a\n  password: x":                                       "use password_file or password_env",
	"users:\n- name: a\n  password_file: missing":                            "line 3: password_file: no such file",
	"users:\n- name: a\n  acls:\n  - allow: read":                            "line 4: allow and deny need exactly one",
	"policies: [{name: a, definition: {}}]":                                  "needs a pattern",
	"```yaml\nqueues: []":                                                    "line 1: this is neither",
	"x-a: &a [*a]":                                                           "contains itself",
	"topics: [{name: a, absent: true}]\nqueues: [{name: a}]":                 "line 2: queue a needs topic a, which line 1 deletes",
	"topics: [{name: a, partitions: 2}]\nqueues: [{name: a, partitions: 3}]": "line 2: another entry gives topic a 2 partitions",
}

func refuses(t *testing.T, cases map[string]string) {
	t.Helper()
	for text, want := range cases {
		if _, err := read(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.100q: got %v; want %s", text, err, want)
		}
	}
}

func TestMistakesNameTheirLine(t *testing.T) { refuses(t, mistakes) }

func TestLimits(t *testing.T) {
	aliases := "x-0: &a0 text\n"
	for i := range 20 {
		aliases += fmt.Sprintf("x-%d: &a%[1]d [%s]\n", i+1, strings.Repeat(fmt.Sprintf("*a%d, ", i), 9))
	}
	refuses(t, map[string]string{
		aliases: "with its aliases replaced",
		"x-a: &a {name: a}\nvhosts: [" + strings.Repeat("*a,", maxEntries+1) + "]":  "more than 100,000 entries",
		strings.Repeat("#", maxBytes+1):                                             "more than 4MiB",
		"x-a: " + strings.Repeat("[", maxDepth+1) + strings.Repeat("]", maxDepth+1): "nested more than 32",
	})
}

// Each text ends with a syntax error, which would be named if it were parsed.
func TestTooManyValuesAreRefusedBeforeParsing(t *testing.T) {
	for _, value := range []string{"a,", "-\n", "-\u2028", "?\n", "a:\n", "[]", "{}", "#\n"} {
		refuses(t, map[string]string{strings.Repeat(value, maxSigns+1) + "\n\t]": "more than 500,000 of the signs"})
	}
	const exported = "      - allow: read\n        topic: a-b-c\n"
	if n := countSigns(strings.Repeat(exported, maxBytes/len(exported))); n > maxSigns {
		t.Errorf("an export of the largest size has %d signs", n)
	}
}

func TestWaysToWriteOneFile(t *testing.T) {
	const plain = "queues:\n- name: 010\n  fair: true\n- name: no\n  group: é\n"
	const want = `{"queues":[{"name":"010","fair":true},{"name":"no","group":"é"}]}`
	wide, err := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune("\ufeff"+plain)))
	must(t, err)
	for _, text := range []string{
		plain, want, string(wide), "\ufeff" + strings.ReplaceAll(plain, "\n", "\r\n"), strings.ReplaceAll(want, "[", "[\n\t"),
		"x-usual: &usual {fair: yes, name: other}\nqueues: [{<<: *usual, name: 010}]\n---\nqueues: [{name: no, group: é}]\n---\n",
	} {
		if got := asJSON(t, text); got != want {
			t.Errorf("%q is read as %s", text, got)
		}
	}
}

func TestJSONOfOtherPrograms(t *testing.T) {
	if got := asJSON(t, `{"topics": [{"name": "\ud83d\ude00\/\\/", "partitions": 2.0}]}`); got != `{"topics":[{"name":"😀/\\/","partitions":2}]}` {
		t.Error(got)
	}
}

func TestEmptyACLsAreNotMissingACLs(t *testing.T) {
	if got := asJSON(t, "users:\n- name: a\n  acls:\n- name: b"); got != `{"users":[{"name":"a","acls":[]},{"name":"b"}]}` {
		t.Error(got)
	}
}

func TestATopicGetsTheReplicasOfItsQueue(t *testing.T) {
	if got := asJSON(t, "topics: [{name: a}]\nqueues: [{name: a, replicas: 2}]"); !strings.Contains(got, `"topics":[{"name":"a","replicas":2}]`) {
		t.Error(got)
	}
}

func TestEntriesFollowWhatTheyNeed(t *testing.T) {
	w, err := read("topics: [{name: c, absent: true}]\nqueues: [{name: c, absent: true}, {name: a, dead_letter_queue: b}, {name: b}]")
	must(t, err)
	if got := fmt.Sprint(w.Entries); got != "[queue b queue a queue c topic c]" {
		t.Error(got)
	}
}

// exponent matches the spellings of an exponent, of which the writer chooses one.
var exponent = regexp.MustCompile(`([0-9])(\.0)?[eE]\+?`)

// FuzzRead checks that a file which is accepted has the same entries after it is written.
func FuzzRead(f *testing.F) {
	all, err := os.ReadFile("testdata/all.yaml")
	must(f, err)
	f.Add(string(all))
	for text := range mistakes {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		w, err := read(text)
		if err != nil || len(w.Entries) > 0 && w.Entries[0].line == 0 { // RabbitMQ's files may repeat an entry
			return
		}
		var written bytes.Buffer
		must(t, fileOf(w).WriteYAML(&written))
		again, err := read(written.String())
		must(t, err)
		things := map[string]int{}
		for sign, entries := range map[int][]Entry{1: w.Entries, -1: again.Entries} {
			for _, e := range entries {
				thing, err := json.Marshal(e.Thing)
				must(t, err)
				things[exponent.ReplaceAllString(string(thing), "${1}e")] += sign
			}
		}
		for thing, n := range things {
			if n != 0 {
				t.Errorf("only one of the files has %s", thing)
			}
		}
	})
}
