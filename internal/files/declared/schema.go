package declared

import (
	"reflect"
	"regexp"
	"strings"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// ignoredKey matches the keys at the top of a file that are for anchors and editors.
var ignoredKey = regexp.MustCompile(`^(x-|\$schema$)`)

// field is a field that a file may have.
type field struct {
	reflect.StructField
	name, doc string
	required  bool
}

func fieldsOf(t reflect.Type) (all []field) {
	for _, f := range reflect.VisibleFields(t) {
		name, _, optional := strings.Cut(f.Tag.Get("json"), ",")
		doc := f.Tag.Get("doc")
		if row := rowOf(name); doc == "" && name != "" && row >= 0 {
			doc = setting.All[row].Help(configs.Lookup(configs.Group, setting.All[row].Config).Doc)
		}
		if doc != "" {
			all = append(all, field{f, name, doc, !optional})
		}
	}
	return all
}

// Schema returns the JSON Schema of a file.
func Schema() map[string]any {
	s := schemaOf(reflect.TypeFor[File]())
	s["$schema"], s["title"] = "http://json-schema.org/draft-07/schema#", "The file of fanfold apply"
	s["patternProperties"] = map[string]any{ignoredKey.String(): true}
	return s
}

func schemaOf(t reflect.Type) map[string]any {
	switch t.Kind() {
	case reflect.Pointer:
		return schemaOf(t.Elem())
	case reflect.Struct:
		properties, required := map[string]map[string]any{}, []string{}
		for _, f := range fieldsOf(t) {
			properties[f.name] = schemaOf(f.Type)
			properties[f.name]["description"] = f.doc
			if f.required {
				required = append(required, f.name)
			}
		}
		return map[string]any{"type": "object", "properties": properties, "required": required, "additionalProperties": false}
	case reflect.Slice:
		return map[string]any{"type": []string{"array", "null"}, "items": schemaOf(t.Elem())}
	case reflect.Map:
		return map[string]any{"type": []string{"object", "null"}}
	case reflect.String:
		return map[string]any{"type": []string{"string", "number"}}
	case reflect.Bool:
		return map[string]any{"type": "boolean"}
	default:
		return map[string]any{"type": "integer"}
	}
}
