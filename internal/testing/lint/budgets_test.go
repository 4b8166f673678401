package lint_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// workTables says where the tables are from which a node dispatches. Each match of a pattern fills its template.
var workTables = []struct{ files, pattern, template string }{
	{"broker/api.go", `\{key: \d+, name: "(\w+)"`, "kafka $1"},
	{"internal/formats/queuewire/*.go", `(?m)^\t(\w+) +(?:\*\w+|json\.RawMessage) +.json:"\w+,omit\w+".*$`, "call $1"},
	{"internal/peercall/calls.go", `(\w+) +(?:Call|LeaderCall\[.*\]) += \d+`, "peer $1"},
	{"internal/web/routes.go", `Handle(?:Func)?\("([A-Z]+ [^"]*)"(?:\+(keda)\.Path)?`, "web $1$2"},
	{"internal/web/console/*.go", `[{(]"([A-Z]+ /[^"]*)",`, "console $1"},
	{"internal/gateway/httpapi/*.go", `[{(]"(GET|PUT|POST|DELETE|PATCH)(?:", "| )(/[^"]+)"`, "http $1 $2"},
	{"internal/gateway/amqp/management/*.go", `\{"([A-Z]+)", "(\S+)",`, "management $1 $2"},
	{"internal/gateway/sqs/gateway.go", `\{"([A-Z]\w+)", `, "sqs $1"},
	{"internal/gateway/sns/gateway.go", `"([A-Z]\w+)": +\{`, "sns $1"},
	{"internal/gateway/aws/services.go", `"([A-Z]\w+)": +\{`, "sts $1"},
	{"internal/gateway/amqp/*.go", `(?:\t|case |method [=!]= )frame\.((?:Connection|Channel|Access|Exchange|Queue|Basic|Confirm|Tx)\w+)\b[:{ ]`, "amqp $1"},
}

// notOfANode lists the trees whose goroutines run in other programs.
var notOfANode = []string{"bench", "client", "cmd", "deploy", "examples", "interop", "internal/outbox", "internal/testing", "internal/worker", "internal/queuebench"}

// TestAllWorkHasABudget compares testdata/budgets.txt with the source.
func TestAllWorkHasABudget(t *testing.T) {
	root := os.DirFS("../../..")
	work, listed := requestsIn(t, root), listedWork(t)
	maps.Copy(work, tasksIn(t, root))
	for _, name := range slices.Sorted(maps.Keys(work)) {
		if !listed[name] {
			t.Errorf("no budget for: %s\n\tfind out what limits its memory, and add it there in internal/testing/lint/testdata/budgets.txt", name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(listed)) {
		if !work[name] {
			t.Errorf("testdata/budgets.txt lists what the source does not have: %s", name)
		}
	}
}

// listedWork returns the indented lines. Each stands below a budget, which says what it is.
func listedWork(t *testing.T) map[string]bool {
	text, err := os.ReadFile("testdata/budgets.txt")
	if err != nil {
		t.Fatal(err)
	}
	listed, budget := map[string]bool{}, ""
	for line := range strings.Lines(string(text)) {
		switch name := strings.TrimSpace(line); {
		case name == "" || line[0] == '#':
		case line[0] != '\t':
			budget = name
		case !strings.Contains(budget, ": "):
			t.Errorf("%s stands below %q, which does not say what its limit is", name, budget)
		default:
			listed[name] = true
		}
	}
	return listed
}

func requestsIn(t *testing.T, root fs.FS) map[string]bool {
	found := map[string]bool{}
	for _, table := range workTables {
		files, _ := fs.Glob(root, table.files) // the pattern is valid
		pattern, before := regexp.MustCompile(table.pattern), len(found)
		for _, file := range files {
			text, err := fs.ReadFile(root, file)
			if err != nil {
				t.Fatal(err)
			}
			if strings.HasSuffix(file, "_test.go") {
				continue
			}
			if path.Base(path.Dir(file)) == "queuewire" {
				text = callType.Find(text)
			}
			for _, match := range pattern.FindAllString(string(text), -1) {
				found[pattern.ReplaceAllString(match, table.template)] = true
			}
		}
		if len(found) == before {
			t.Errorf("nothing in %s matches %s: say in workTables where the table is now", table.files, table.pattern)
		}
	}
	return found
}

var callType = regexp.MustCompile(`(?s)type Call struct \{.*?\n\}`)

// tasksIn returns the functions that start goroutines, and at how many places each does.
func tasksIn(t *testing.T, root fs.FS) map[string]bool {
	starts := map[string]int{}
	err := fs.WalkDir(root, ".", func(file string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && file != "." && (slices.Contains(notOfANode, file) || d.Name() == "testdata" || d.Name()[0] == '.'):
			return fs.SkipDir
		case !strings.HasSuffix(file, ".go") || strings.HasSuffix(file, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(root, file)
		if err != nil {
			return err
		}
		parsed, err := parser.ParseFile(token.NewFileSet(), file, text, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, declared := range parsed.Decls {
			if f, ok := declared.(*ast.FuncDecl); ok {
				starts[path.Dir(file)+" "+f.Name.Name] += countStarts(f, ownStarters[path.Dir(file)])
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]bool{}
	for name, n := range starts {
		if n > 0 {
			found[fmt.Sprintf("task %s %d", name, n)] = true
		}
	}
	return found
}

// ownStarters has the methods by which some packages start goroutines, beside Go and spawn.
var ownStarters = map[string]string{"internal/server": "run", "internal/gateway/sns": "start"}

func countStarts(f *ast.FuncDecl, ownStarter string) (n int) {
	for node := range ast.Preorder(f) {
		switch node := node.(type) {
		case *ast.GoStmt:
			n++
		case *ast.CallExpr:
			method, ok := node.Fun.(*ast.SelectorExpr)
			if ok && slices.Contains([]string{"Go", "spawn", ownStarter}, method.Sel.Name) {
				n++
			}
		}
	}
	return n
}
