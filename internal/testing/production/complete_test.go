//go:build processes

package production

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// withoutRow has the operations that need no row, by reason.
var withoutRow = map[string]string{
	"it talks to no cluster": "completion, version, config show, log dump, log verify, log accept-loss, cluster restore, backup list, backup prune, " +
		"outbox init, outbox status, outbox retry, profile create, profile delete, profile list, profile show, profile use, " +
		"Kafka, Envelope, Header, SetHeader, Deliveries, Deadline, LogValue",
	"interop/libraries runs it on secured nodes": "outbox relay",
	"cmd/fanfold runs it without permissions":    "outbox rebind",
	"the start of the cluster uses it":           "serve, cluster init-tls, GET /readyz",
	"it needs no right, and stays on its node":   "AccessRequest, ChannelFlow, /assets/{name}, /",
	"it is BasicRecover without an answer":       "BasicRecoverAsync",
	"Fanfold refuses data protection policies":   "PutDataProtectionPolicy",
}

func testEveryOperationHasARow(t *testing.T, program string) {
	check := func(table string, rows []row, operations []string) {
		var covered []string
		for _, list := range withoutRow {
			covered = append(covered, strings.Split(list, ", ")...)
		}
		for _, r := range rows {
			list, _, _ := strings.Cut(r.name, " (")
			covered = append(covered, strings.Split(list, ", ")...)
		}
		for _, operation := range operations {
			if !slices.Contains(covered, operation) {
				t.Errorf("%q has no row; add one to %s, or a reason to withoutRow", operation, table)
			}
		}
	}
	check("commandRows", slices.Concat(commandRows, clusterRows, tieredClusterRows, mirrorRows, reverseRows), verbs(t, program))
	check("libraryRows", libraryRows, declared(t, "client", `func \(\w+ (?:\*Client|\*Receiver|\*Message|Jobs|Schedules)\) ([A-Z]\w*)`))
	check("httpRows", httpRows, apiRoutes(t))
	check("httpRows", httpRows, declared(t, "internal/web", `mux\.Handle\w*\("(\w+ /[^"]*)"`))
	check("sqsRows", sqsRows, declared(t, "internal/gateway/sqs", `\{"(\w+)", request\.`))
	check("snsRows", snsRows, declared(t, "internal/gateway/sns", `"(\w+)": +\{Serve:`))
	check("amqpRows", amqpRows, declared(t, "internal/gateway/amqp", `frame\.(\w+): +\{.*\(\*channel\)`))
	check("managementRows", managementRows, declared(t, "internal/gateway/amqp/management", `\{"([A-Z]+)", "([^"]+)",`))
	check("consoleRows", consoleRows, declared(t, "internal/web/console", `[{(]"(?:GET|POST) (/[^"]*)",`))
}

// A verb is a line of a help text that has a word, a gap and a sentence.
var listedVerb = regexp.MustCompile(`(?m)^  ([a-z][a-z-]*)  +[A-Z]`)

// verbs returns the verbs below path that have no verbs of their own.
func verbs(t *testing.T, program string, path ...string) (found []string) {
	t.Helper()
	help, err := execute(t.Context(), program, nil, slices.Concat(path, []string{"--help"})...)
	must(t, err)
	_, list, ok := strings.Cut(help, strings.Join(path, " ")+" COMMAND [flags]")
	if !ok {
		return []string{strings.Join(path, " ")}
	}
	for _, m := range listedVerb.FindAllStringSubmatch(list, -1) {
		found = append(found, verbs(t, program, slices.Concat(path, m[1:])...)...)
	}
	if len(found) == 0 {
		t.Errorf("no verbs are found in:\n%s", help)
	}
	return found
}

func apiRoutes(t *testing.T) (found []string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, "internal/gateway/httpapi/openapi.json"))
	must(t, err)
	var spec struct{ Paths map[string]map[string]any }
	must(t, json.Unmarshal(text, &spec))
	for path, methods := range spec.Paths {
		for method := range methods {
			found = append(found, strings.ToUpper(method)+" "+path)
		}
	}
	return found
}

// declared finds operations in the source of a package, because the tables that dispatch them are not exported.
func declared(t *testing.T, dir, pattern string) (found []string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(root, dir, "*.go"))
	must(t, err)
	re := regexp.MustCompile(pattern)
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		text, err := os.ReadFile(name)
		must(t, err)
		for _, m := range re.FindAllStringSubmatch(string(text), -1) {
			found = append(found, strings.Join(m[1:], " "))
		}
	}
	if len(found) == 0 {
		t.Errorf("nothing in %s matches %#q; adapt the pattern to its table of operations", dir, pattern)
	}
	return found
}
