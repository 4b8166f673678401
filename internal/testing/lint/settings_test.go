package lint_test

import (
	"cmp"
	"fmt"
	"go/format"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/text/units"
)

func TestQueueSettingsAreSpelledOnce(t *testing.T) {
	var code string
	for _, dir := range []string{"broker", "client", "cluster", "cmd", "coordinator", "internal"} {
		code += sources(t, dir)
	}
	code = strings.Replace(code, sources(t, "internal/testing"), "", 1)
	code = regexp.MustCompile(`(?m)^\s*//.*`).ReplaceAllString(code, "")
	for _, s := range setting.All {
		literal := strconv.Quote(s.Config)
		if n := strings.Count(code, literal) - strings.Count(code, ":"+literal); n != 1 { // the tag of a struct cannot use a constant
			t.Errorf("%s is spelled %d times; use its constant in package setting", literal, n)
		}
	}
}

func TestGeneratedHelpOfQueueSettingsIsCurrent(t *testing.T) {
	types := map[setting.Kind]string{
		setting.Text: `"type": ["string", "null"]`, setting.Length: `"type": ["string", "null"]`, setting.Switch: `"type": ["boolean", "null"]`,
		setting.Number: `"type": ["integer", "null"]`, setting.Duration: `"anyOf": [{"$ref": "#/components/schemas/Duration"}, {"type": "null"}]`,
	}
	var rows, fields, goFields string
	for _, s := range setting.All {
		d, schema := configs.Lookup(configs.Group, s.Config), types[s.Kind]
		if s.Flag != "" || s.New != "" {
			row := fmt.Sprintf("| `--%s` | `%s` | %s | %s | %s |\n", s.Flag, s.Config, configs.ToHuman(d, d.Default), s.New, valuesOf(s, d))
			rows += strings.Replace(row, "`--`", "", 1)
		}
		if choices, listed := strings.CutPrefix(d.Valid.Text, "one of "); listed && s.Kind == setting.Text {
			schema = `"enum": ["` + strings.ReplaceAll(choices, ", ", `", "`) + `", "", null]`
		} else if s.Kind == setting.Number && s.Off == "0" {
			schema += `, "minimum": 0, "maximum": 2147483647`
		}
		if s.Field != "" && !strings.Contains(fields, strconv.Quote(s.Field)) {
			fields += fmt.Sprintf("          %q: {%s, \"description\": %q},\n", s.Field, schema, s.Help(d.Doc))
			name := strings.ReplaceAll(regexp.MustCompile(`ttl|(^|_).`).ReplaceAllStringFunc(s.Field, strings.ToUpper), "_", "")
			goType := cmp.Or(map[setting.Kind]string{setting.Switch: "bool", setting.Number: "int"}[s.Kind], "string")
			goFields += fmt.Sprintf("%s *%s `json:\"%s,omitempty\"`\n", name, goType, s.Field)
		}
	}
	formatted, _ := format.Source([]byte("type Settings struct {\n" + goFields + "}")) // after an error it differs
	wantGenerated(t, "internal/files/declared/file.go", `(?s)(type Settings struct .*?\n\})`, string(formatted))
	wantGenerated(t, "docs/reference/queue-settings.md", `(?s)\| values \|\n[-|]+\n(.*?\n)\n`, rows)
	wantGenerated(t, "internal/gateway/httpapi/openapi.json", `(?s)"Spec": \{.*?"replicas": .*?\n(.*?\n) +"dead_letter_topic"`, fields)
}

// valuesOf writes the bounds of a time as its flag takes them.
func valuesOf(s setting.Setting, d *configs.Definition) string {
	if s.Kind != setting.Duration {
		return d.Valid.Text
	}
	return regexp.MustCompile(`\d+`).ReplaceAllStringFunc(d.Valid.Text, func(number string) string {
		millis, _ := strconv.ParseInt(number, 10, 64) // these are digits
		return units.FormatMillis(millis)
	})
}

// wantGenerated compares the part of a file that the group of a pattern matches. With FANFOLD_REWRITE it writes that part.
func wantGenerated(t *testing.T, path, pattern, want string) {
	text := readText(t, path)
	at := regexp.MustCompile(pattern).FindStringSubmatchIndex(text)
	if os.Getenv("FANFOLD_REWRITE") == "" && text[at[2]:at[3]] != want {
		t.Errorf("%s is out of date; FANFOLD_REWRITE=1 writes it anew", path)
	} else if text[at[2]:at[3]] != want {
		if err := os.WriteFile(repository+"/"+path, []byte(text[:at[2]]+want+text[at[3]:]), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}
