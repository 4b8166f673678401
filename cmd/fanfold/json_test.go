//go:build processes

package main

import (
	"regexp"
	"strings"
	"testing"
)

// What was released with another name has both, in the order of the struct.
func TestNamesInJSONAreSpelledAlike(t *testing.T) {
	t.Parallel()
	type flaw struct {
		Pos  int     `json:"pos"`
		Text *string `json:"text"`
	}
	text := `<"a.B": {`
	v := struct {
		Start   int64   `json:"startOffset"`
		Left    []flaw  `json:"leftOvers"`
		None    []flaw  `json:"none"`
		FlushMs float64 `json:"flush.ms"`
	}{1 << 62, []flaw{{2, &text}, {}}, []flaw{}, 0.5}
	const left = `[{"pos":2,"position":2,"text":"<\"a.B\": {"},{"pos":0,"position":0,"text":null}]`
	const want = `{"startOffset":4611686018427387904,"start_offset":4611686018427387904,"leftOvers":` + left + `,"left_overs":` + left +
		`,"none":[],"flush.ms":0.5,"flush_ms":0.5}` + "\n"
	if got, err := marshalJSON(v); err != nil || string(got) != want {
		t.Errorf("%s, %v", got, err)
	}
}

var jsonName = regexp.MustCompile(`"([^"\\]*)":`)

func TestJSONOutput(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	succeed(t, "a\nb\n", "produce", "t")
	succeed(t, "", "consume", "t", "--group", "g", "-n", "1")
	check := func(args ...string) {
		t.Helper()
		out := succeed(t, "", append(args, "-o", "json")...)
		names := map[string]bool{}
		for _, found := range jsonName.FindAllStringSubmatch(out, -1) {
			names[found[1]] = true
		}
		for name := range names {
			if common := commonName(name); !names[common] || strings.Trim(common, "abcdefghijklmnopqrstuvwxyz0123456789_") != "" {
				t.Errorf("%q: %s is not there as %s, too", args, name, common)
			}
		}
		if len(names) == 0 {
			t.Errorf("%q has no names: %s", args, out)
		}
	}
	for _, line := range []string{"topic list", "topic describe t --all", "group list", "group describe g", "cluster status", "cluster nodes", "config show", "config describe --all", "version", "consume t -e"} {
		check(strings.Fields(line)...)
	}
	s.stop()
	check("log", "verify", s.dataDir)
	check("log", "dump", s.dataDir, "--records")
}
