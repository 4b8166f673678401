package declared

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func written(t *testing.T, f *File, comments ...Comment) string {
	t.Helper()
	var text strings.Builder
	must(t, f.WriteYAML(&text, comments...))
	return text.String()
}

// The texts are those that releases 0.5 and 0.6 export. If a mirror missed one, a failover would
// start a paused schedule, or drop a push. So never adapt this test to a new wording.
func TestCommentsOfReleasedBrokersAreRecognized(t *testing.T) {
	for released, kind := range map[string]CommentKind{
		"schedule charge is paused, which a file cannot say":                         IsPaused,
		"queue hooks has a push that is left out, because its URL may have a secret": HasSecretPush,
		"subscription s is left out, because its URL may have a secret":              HasSecretURL,
		"schedule charge repeats a header, and the file has only its last value":     "",
	} {
		comments := []Comment{{Text: released}}
		InferKinds(comments)
		if comments[0].Kind != kind {
			t.Errorf("%q has the kind %q, want %q", released, comments[0].Kind, kind)
		}
	}
}

func TestRewordedCommentStatesTheSameFact(t *testing.T) {
	c := HasSecretURL.On(&Subscription{Topic: "news", URL: "http://localhost/hook"})
	reworded := c
	reworded.Text = "other words"
	if !reworded.SameAs(c) || reworded.SubscribedTopic() != "news" {
		t.Errorf("%+v is about topic %q", reworded, reworded.SubscribedTopic())
	}
	if other := HasSecretURL.On(&Subscription{Topic: "news", URL: "http://localhost/other"}); other.SameAs(c) {
		t.Errorf("%+v is the same as %+v", other, c)
	}
}

func TestValuesAreTheSameInYAML11(t *testing.T) {
	spellings := map[any]string{json.Number("1e21"): "1.0e+21", json.Number("2.0"): "2.0", "7d": "7d"}
	for _, text := range []string{"=", "<<", "y", "No", "ON", "~", "1:30", "1_0", "0b1", "010", "1.", ".5_", "2026-13-45", "2001-12-14 21:59:43.10 -5", ":a", "a\tb"} {
		spellings[text] = fmt.Sprintf("%q", text)
	}
	for value, want := range spellings {
		text := written(t, &File{Bindings: []*Binding{{Source: "x", Queue: "q", Arguments: Arguments{"k": value}}}})
		if !strings.Contains(text, "k: "+want+"\n") {
			t.Errorf("want %s in\n%s", want, text)
		}
	}
}

func TestCommentsStandInTheirPlaces(t *testing.T) {
	f := &File{Topics: []*Topic{{Name: "a"}}, Users: []*User{{Name: "b"}, {Name: "c"}}}
	got := written(t, f, CommentOn(f.Users[1], "one"), CommentOn(f.Users[1], "two"), CommentOn(&Queue{Name: "q\nquotas: []"}, "is left out"))
	const want = "topics:\n  - name: a\n# queue q?quotas: [] is left out\nusers:\n  - name: b\n  # user c one\n  # user c two\n  - name: c\n"
	if got != want {
		t.Error(got)
	}
}

func TestOtherFormatsAreNamed(t *testing.T) {
	for text, want := range map[string]string{
		"apiVersion: kafka.strimzi.io/v1beta2\nkind: KafkaTopic":   "Strimzi",
		`{"items": [{"apiVersion": "kafka.strimzi.io/v1"}]}`:       "Strimzi",
		"// local\ninclude classpath(\"application.conf\")":        "ElasticMQ",
		"queues {\n  mail { delay = 5 seconds }\n}":                "ElasticMQ",
		"# was apiVersion: kafka.strimzi.io/v1\nqueues: {name: a}": "is a list",
	} {
		if _, err := read(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", text, err)
		}
	}
}
