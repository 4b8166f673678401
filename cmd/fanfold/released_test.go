//go:build ci || processes

package main

import (
	"encoding"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/files/rabbitdefs"
	"github.com/fanfold/fanfold/internal/files/settingsfile"
)

// names is a set of names that people and their programs may rely on.
type names map[string]bool

func (n names) add(format string, args ...any) { n[fmt.Sprintf(format, args...)] = true }

func rewriting() bool { return os.Getenv("FANFOLD_REWRITE") != "" }

func releasedPath(list string) string { return filepath.Join("testdata", "released", list+".txt") }

func releasedNames(t *testing.T, list string) names {
	t.Helper()
	text, err := os.ReadFile(releasedPath(list))
	if err != nil && !rewriting() {
		t.Fatal(err)
	}
	released := names{}
	for line := range strings.Lines(string(text)) {
		released[strings.TrimSpace(line)] = true
	}
	return released
}

// holdReleased compares with a list of released names: all of them must be there, and more
// may be. A released name never leaves its list. With FANFOLD_REWRITE set, which is for
// releases, the list gets what is new.
func holdReleased(t *testing.T, list string, have names) {
	t.Helper()
	path, released := releasedPath(list), releasedNames(t, list)
	if rewriting() {
		maps.Copy(released, have)
		if err := os.WriteFile(path, []byte(strings.Join(slices.Sorted(maps.Keys(released)), "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	if len(released) < 3 {
		t.Errorf("%s holds only %d names", path, len(released))
	}
	for _, name := range slices.Sorted(maps.Keys(released)) {
		if !have[name] {
			t.Errorf("released, and gone: %s (%s)", name, path)
		}
	}
}

// TestReleased finds released names that are gone.
func TestReleased(t *testing.T) {
	t.Parallel()
	t.Run("verbs", releasedVerbs)
	t.Run("settings", releasedSettings)
	t.Run("policies", releasedPolicyKeys)
	t.Run("json", releasedJSON)
	t.Run("metrics", releasedMetricNames)
}

// releasedVerbs holds verbs with their aliases, flags with their short forms, and the
// environment variables that flags name.
func releasedVerbs(t *testing.T) {
	have := names{}
	environment := regexp.MustCompile(`environment: (\w+)`)
	var walk func(cmd *cobra.Command, path string)
	walk = func(cmd *cobra.Command, path string) {
		have.add("%s", path)
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			flag := path + " --" + f.Name
			value := " VALUE"
			if f.NoOptDefVal != "" {
				value = ""
			}
			have.add("%s%s", flag, value)
			if f.Shorthand != "" {
				have.add("%s -%s", flag, f.Shorthand)
			}
			if c, ok := f.Value.(*choiceFlag); ok {
				for _, word := range c.choices {
					have.add("%s=%s", flag, word)
				}
			}
			if variable := environment.FindStringSubmatch(f.Usage); variable != nil {
				have.add("environment %s", variable[1])
			}
		})
		for _, sub := range cmd.Commands() {
			for _, name := range append([]string{sub.Name()}, sub.Aliases...) {
				walk(sub, path+" "+name)
			}
		}
	}
	walk(newRoot(newApp(strings.NewReader(""), io.Discard, io.Discard)), "fanfold")
	holdReleased(t, "verbs", have)
}

// releasedSettings holds the configs of brokers, with their environment variables, of
// topics, of groups and of subscriptions to clients' metrics.
func releasedSettings(t *testing.T) {
	have := names{}
	for _, def := range configs.All(configs.Broker) {
		have.add("broker %s %s", def.Name, settingsfile.Variable(def.Name))
	}
	for _, def := range configs.All(configs.Topic) {
		have.add("topic %s", def.Name)
	}
	for _, def := range configs.All(configs.Group) {
		have.add("group %s", def.Name)
	}
	for _, def := range configs.All(configs.ClientMetrics) {
		have.add("client-metrics %s", def.Name)
	}
	holdReleased(t, "settings", have)
}

// releasedPolicyKeys holds the keys of AMQP's policies. The refusal of an unknown key lists them.
func releasedPolicyKeys(t *testing.T) {
	have := names{}
	for _, operator := range []bool{false, true} {
		p := rabbitdefs.Policy{Pattern: ".", ApplyTo: "all", Operator: operator, Definition: rabbitdefs.Arguments{"absent": true}}
		_, keys, found := strings.Cut(fmt.Sprint(p.Compile()), "its keys are ")
		if !found {
			t.Fatalf("the refusal of an unknown key lists no keys: %v", p.Compile())
		}
		for key := range strings.SplitSeq(keys, ", ") {
			have.add("%s %s", p.Kind(), key)
		}
	}
	holdReleased(t, "policies", have)
}

// releasedMetricNames holds the names of all metrics, also of those that appear only after a fault or with
// time. It takes them from the manual, which TestMetricsAreDocumented holds to the code.
func releasedMetricNames(t *testing.T) {
	page, err := os.ReadFile(filepath.Join("..", "..", "docs", "reference", "metrics.md"))
	if err != nil {
		t.Fatal(err)
	}
	have := names{}
	for _, match := range regexp.MustCompile("`(fanfold_[a-z0-9_]+)`").FindAllSubmatch(page, -1) {
		have.add("%s", match[1])
	}
	holdReleased(t, "metric-names", have)
}

// releasedJSON holds the names in what verbs write with -o json.
func releasedJSON(t *testing.T) {
	have, root := names{}, newRoot(newApp(strings.NewReader(""), io.Discard, io.Discard))
	for verb, output := range jsonOutputs {
		addJSON(have, verb+": ", reflect.TypeOf(output), nil)
	}
	for name := range releasedNames(t, "verbs") {
		verb, writesJSON := strings.CutSuffix(strings.TrimPrefix(name, "fanfold "), " --output=json")
		if !writesJSON || strings.HasPrefix(verb, "bench ") { // all of those write the same report
			continue
		}
		cmd, _, err := root.Find(strings.Fields(verb))
		if err != nil || jsonOutputs[strings.TrimPrefix(cmd.CommandPath(), "fanfold ")] == nil {
			t.Errorf("%s was released with -o json, and is not in jsonOutputs", verb)
		}
	}
	holdReleased(t, "json", have)
}

// addJSON adds the names in the JSON of a type, each with what its value is. within are the
// structs that it is in: one that holds itself is told once.
func addJSON(have names, path string, of reflect.Type, within []reflect.Type) {
	if of.Kind() == reflect.Struct && of.Implements(reflect.TypeFor[encoding.TextMarshaler]()) { // a time, or a job's name
		have.add("%s string", path)
		return
	}
	switch of.Kind() {
	case reflect.Pointer:
		addJSON(have, path, of.Elem(), within)
	case reflect.Slice, reflect.Array:
		addJSON(have, path+"[]", of.Elem(), within)
	case reflect.Map:
		addJSON(have, path+"{}", of.Elem(), within)
	case reflect.Struct:
		if slices.Contains(within, of) {
			have.add("%s again", path)
			return
		}
		within = append(slices.Clone(within), of)
		for i := range of.NumField() {
			f := of.Field(i)
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			switch {
			case f.Anonymous && name == "":
				addJSON(have, path, f.Type, within)
			case f.IsExported() && name != "-":
				if name == "" {
					name = f.Name
				}
				addJSON(have, path+"."+name, f.Type, within)
			}
		}
	case reflect.Int, reflect.Int16, reflect.Int32, reflect.Int64, reflect.Uint32, reflect.Uint64, reflect.Float64:
		have.add("%s number", path)
	default:
		have.add("%s %s", path, of.Kind())
	}
}
