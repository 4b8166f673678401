package lint_test

import (
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// libraryLists holds what a library's source lists of a queue's settings. All names are those of the HTTP API.
type libraryLists struct {
	name string
	// options has the declared type of each field of QueueOptions.
	options map[string]string
	// accepted are the fields that the library sends, and durations are those to which it adds a unit.
	accepted, durations []string
	// types has the type that an option of each kind must have.
	types map[setting.Kind]string
	// oneOf returns the type of an option whose values are these quoted strings.
	oneOf func(choices []string) string
}

// submatches returns the groups of each match of item, within the first group of the pattern list.
func submatches(t *testing.T, path, list, item string) [][]string {
	t.Helper()
	found := regexp.MustCompile(list).FindStringSubmatch(readText(t, path))
	if found == nil {
		t.Fatalf("nothing in %s matches %s", path, list)
	}
	return regexp.MustCompile(item).FindAllStringSubmatch(found[1], -1)
}

// listedFields returns the names in the first group of the pattern list, in snake case.
func listedFields(t *testing.T, path, list string) (fields []string) {
	t.Helper()
	for _, match := range submatches(t, path, list, `\w+`) {
		fields = append(fields, snakeCase(match[0]))
	}
	return fields
}

func snakeCase(name string) string {
	return strings.ToLower(regexp.MustCompile(`[A-Z]`).ReplaceAllString(name, "_$0"))
}

func pythonLists(t *testing.T) libraryLists {
	t.Helper()
	const folder = "sdk/python/src/fanfold/"
	l := libraryLists{
		name:      "Python",
		options:   map[string]string{},
		accepted:  listedFields(t, folder+"_declare.py", `(?s)\nOTHER_FIELDS = \((.*?)\)`),
		durations: listedFields(t, folder+"_declare.py", `(?s)\nDURATIONS = \((.*?)\)`),
		types: map[setting.Kind]string{
			setting.Text: "str", setting.Switch: "bool", setting.Duration: "Duration", setting.Number: "int", setting.Length: "int | str",
		},
		oneOf: func(choices []string) string { return "Literal[" + strings.Join(choices, ", ") + "]" },
	}
	for _, match := range submatches(t, folder+"_options.py", `(?s)\nclass QueueOptions(.*?)\nclass `, `(?m)^    (\w+): (.+)$`) {
		if match[1] == "start" { // it is sent as "from"
			continue
		}
		l.options[match[1]] = match[2]
		l.accepted = append(l.accepted, match[1])
	}
	return l
}

func typeScriptLists(t *testing.T) libraryLists {
	t.Helper()
	const folder = "sdk/typescript/src/"
	l := libraryLists{
		name:      "TypeScript",
		options:   map[string]string{},
		accepted:  listedFields(t, folder+"wire.ts", "(?s)QUEUE_FIELDS = new Set\\(\\s*`(.*?)`"),
		durations: listedFields(t, folder+"declare.ts", `(?s)\nconst DURATIONS = \[(.*?)\]`),
		types: map[setting.Kind]string{
			setting.Text: "string", setting.Switch: "boolean", setting.Duration: "number", setting.Number: "number", setting.Length: "number | string",
		},
		oneOf: func(choices []string) string { return strings.Join(choices, " | ") },
	}
	for _, match := range submatches(t, folder+"declare.ts", `(?s)interface QueueOptions \{(.*?)\n\}`, `(?m)^  (\w+)\?: (.+) \| undefined;$`) {
		l.options[snakeCase(match[1])] = match[2]
	}
	return l
}

// fieldsOfQueuePut returns the fields of PUT /v1/queues/NAME, and those among them that are durations. The OpenAPI
// document has the generated rows of setting.All, and the fields that are not configs.
func fieldsOfQueuePut(t *testing.T) (fields, durations []string) {
	t.Helper()
	var document struct {
		Components struct {
			Schemas map[string]struct {
				Properties map[string]json.RawMessage `json:"properties"`
			} `json:"schemas"`
		} `json:"components"`
	}
	if err := json.Unmarshal([]byte(readText(t, "internal/gateway/httpapi/openapi.json")), &document); err != nil {
		t.Fatal(err)
	}
	for field, schema := range document.Components.Schemas["Spec"].Properties {
		if field == "if_exists" { // only the libraries' tasks send it
			continue
		}
		fields = append(fields, field)
		if strings.Contains(string(schema), "schemas/Duration") {
			durations = append(durations, field)
		}
	}
	return fields, durations
}

func wantSameFields(t *testing.T, list string, got, want []string) {
	t.Helper()
	for _, field := range want {
		if !slices.Contains(got, field) {
			t.Errorf("%s lack %s", list, field)
		}
	}
	for _, field := range got {
		if !slices.Contains(want, field) {
			t.Errorf("%s should not have %s", list, field)
		}
	}
}

func TestLibrariesListTheQueueSettings(t *testing.T) {
	fields, durations := fieldsOfQueuePut(t)
	for _, l := range []libraryLists{pythonLists(t), typeScriptLists(t)} {
		wantSameFields(t, l.name+"'s accepted fields", l.accepted, fields)
		wantSameFields(t, l.name+"'s DURATIONS", l.durations, durations)
		for _, s := range setting.Fields() {
			if s.Config == setting.PushGrace { // QueueOptions lists no push settings
				continue
			}
			want := l.types[s.Kind]
			choices, listed := strings.CutPrefix(configs.Lookup(configs.Group, s.Config).Valid.Text, "one of ")
			if listed && s.Kind == setting.Text {
				want = l.oneOf(strings.Split(`"`+strings.ReplaceAll(choices, ", ", `","`)+`"`, ","))
			}
			if got := l.options[s.Field]; got != want {
				t.Errorf("in %s's QueueOptions, %s has the type %q; want %q", l.name, s.Field, got, want)
			}
		}
	}
}

func TestQueueSettingsWithFlagsHaveLabels(t *testing.T) {
	for _, s := range setting.All {
		if s.Flag != "" && s.Label == "" {
			t.Errorf("%s has a flag, but no label for the console", s.Config)
		}
	}
}
