package declared

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/formats/setting"
)

const reference = "../../../docs/reference/declared-file"

func keepInStep(t *testing.T, path, want string) {
	t.Helper()
	if os.Getenv("FANFOLD_REWRITE") != "" {
		must(t, os.WriteFile(path, []byte(want), 0o644))
	}
	got, err := os.ReadFile(path)
	must(t, err)
	if string(got) != want {
		t.Errorf("%s is out of date; FANFOLD_REWRITE=1 writes it anew", path)
	}
}

func TestSchemaIsCurrent(t *testing.T) {
	text, err := json.MarshalIndent(Schema(), "", "  ")
	must(t, err)
	keepInStep(t, reference+".schema.json", string(text)+"\n")
}

func TestTablesOfFieldsAreCurrent(t *testing.T) {
	page, err := os.ReadFile(reference + ".md")
	must(t, err)
	text, _, _ := strings.Cut(string(page), "\n## `")
	keepInStep(t, reference+".md", text+tablesOf(reflect.TypeFor[File]()))
}

// tablesOf has a table for each list in a struct.
func tablesOf(t reflect.Type) (text string) {
	for _, list := range fieldsOf(t) {
		if list.Type.Kind() != reflect.Slice || list.Type.Elem().Kind() == reflect.String {
			continue
		}
		element := list.Type.Elem().Elem()
		text += fmt.Sprintf("\n## `%s`\n\n%s\n\n| field | meaning |\n|---|---|\n", list.name, list.doc)
		for _, f := range fieldsOf(element) {
			if f.required {
				f.doc += " Required."
			}
			if f.name != "absent" {
				text += fmt.Sprintf("| `%s` | %s |\n", f.name, f.doc)
			}
		}
		text += tablesOf(element)
	}
	return text
}

func TestEverySettingOfTheHTTPAPIHasItsField(t *testing.T) {
	values := map[setting.Kind]string{setting.Text: "text", setting.Duration: "90001", setting.Number: "7", setting.Length: "7"}
	configs := Texts{}
	for _, s := range setting.All {
		if s.Kind == setting.Switch && s.Field != "" || s.Config == setting.MaxBytes {
			configs[s.Config] = s.Off
		} else if s.Field != "" {
			configs[s.Config] = values[s.Kind]
		}
	}
	var q Queue
	q.SetConfigs(configs)
	back, err := q.AsConfigs()
	must(t, err)
	if !maps.Equal(back, configs) {
		t.Errorf("got %v; want %v; without a field: %v", back, configs, q.Configs)
	}
}
