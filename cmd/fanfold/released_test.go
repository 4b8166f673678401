package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/files/settingsfile"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// names is a set of names that people and their programs may rely on.
type names map[string]bool

func (n names) add(format string, args ...any) { n[fmt.Sprintf(format, args...)] = true }

// holdReleased compares with a list of released names: all of them must be there, and more
// may be. A released name never leaves its list. With FANFOLD_REWRITE set, which is for
// releases, the list gets what is new.
func holdReleased(t *testing.T, list string, have names) {
	t.Helper()
	path := filepath.Join("testdata", "released", list+".txt")
	text, err := os.ReadFile(path)
	if err != nil && os.Getenv("FANFOLD_REWRITE") == "" {
		t.Fatal(err)
	}
	released := names{}
	for line := range strings.Lines(string(text)) {
		released[strings.TrimSpace(line)] = true
	}
	if os.Getenv("FANFOLD_REWRITE") != "" {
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
	t.Run("json", releasedJSON)
	t.Run("wire", releasedWire)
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
// topics and of groups.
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
	holdReleased(t, "settings", have)
}

// releasedJSON holds the names in what verbs write with -o json.
func releasedJSON(t *testing.T) {
	have := names{}
	for verb, output := range jsonOutputs {
		addJSON(have, verb+": ", reflect.TypeOf(output), nil)
	}
	holdReleased(t, "json", have)
}

// addJSON adds the names in the JSON of a type, each with what its value is. within are the
// structs that it is in: one that holds itself is told once.
func addJSON(have names, path string, of reflect.Type, within []reflect.Type) {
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

// releasedWire holds what a broker with a topic and a group serves: requests of
// Kafka's protocol by version, HTTP routes, and metrics with their labels.
func releasedWire(t *testing.T) {
	web, err := proctest.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	peer, err := proctest.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	s := newServer(t, "--http-listen", web, "--peer-listen", peer, "--seeds", peer)
	s.start()
	useBrokers(t, s.address)
	succeed(t, "a\nb\n", "produce", "t")
	succeed(t, "", "consume", "t", "--group", "g", "-n", "1")

	requests := names{}
	cl := s.client()
	answer, err := kmsg.NewPtrApiVersionsRequest().RequestWith(t.Context(), cl)
	if err != nil {
		t.Fatal(err)
	}
	for _, k := range answer.ApiKeys {
		for version := int(k.MinVersion); version <= int(k.MaxVersion); version++ {
			requests.add("%s (%d) version %d", kmsg.NameForKey(k.ApiKey), k.ApiKey, version)
		}
	}
	holdReleased(t, "requests", requests)

	routes := names{}
	for _, path := range []string{"/metrics", "/healthz", "/readyz"} {
		if status, _ := fetchPage(t, "http://"+web+path); status == http.StatusOK {
			routes.add("GET %s", path)
		}
	}
	holdReleased(t, "routes", routes)
	_, page := fetchPage(t, "http://"+web+"/metrics")
	holdReleased(t, "metrics", metricNames(page))
}

func fetchPage(t *testing.T, url string) (status int, body []byte) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), readyWithin)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(resp.Body); err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, body
}

// metricNames are the metrics of a page, with their types and labels. Those of the Go
// runtime and of the process are not this program's.
func metricNames(page []byte) names {
	have := names{}
	foreign := regexp.MustCompile(`^(# TYPE )?(go|process|promhttp)_`)
	label := regexp.MustCompile(`(\w+)="(?:[^"\\]|\\.)*"`)
	for line := range bytes.Lines(page) {
		text := strings.TrimSpace(string(line))
		typed, isType := strings.CutPrefix(text, "# TYPE ")
		switch {
		case foreign.MatchString(text), strings.HasPrefix(text, "#") && !isType:
			continue
		case isType:
			have.add("%s", typed)
			continue
		}
		name, labels, _ := strings.Cut(text, "{")
		for _, l := range label.FindAllStringSubmatch(labels, -1) {
			have.add("%s{%s}", name, l[1])
		}
	}
	return have
}
