package lint

import (
	"slices"
	"strings"
)

// module is the path of the main module. The packages below interop and deploy have modules
// of their own, and their paths begin with it too.
const module = "github.com/fanfold/fanfold"

// maxLines is the longest that a file may be, except a test.
const maxLines = 800

// rule says what the packages in a tree may import of this module.
type rule struct {
	tree    string   // path in the module; the rule also holds for packages below it
	imports []string // trees that it may import; it may always import itself
	any     bool     // everything is allowed, except what imports the tree itself
	outside []string // trees that only its external tests may import
}

// For each package, the rule with the longest matching tree counts.
var rules = []rule{
	{tree: "cmd", any: true},
	{tree: "interop", any: true},
	{tree: "deploy", any: true},
	{tree: "broker", imports: []string{
		"coordinator", "cluster", "replication", "partition", "log", "protocol", "internal",
	}},
	{tree: "coordinator", imports: []string{"protocol", "internal"}},
	{tree: "cluster", imports: []string{"protocol", "internal"}},
	{tree: "replication", imports: []string{"log", "protocol", "internal"}},
	{tree: "partition", imports: []string{"log", "protocol", "internal"}},
	{tree: "log", imports: []string{"protocol/record", "internal"}},
	{tree: "protocol", imports: []string{"internal"}},
	{tree: "client", outside: []string{"internal/testing/simtest", "internal/vfs"}, imports: []string{"internal/queue/queuemake", "internal/queue/queuewire"}},
	{tree: "client/fanfoldtest", any: true},
	{tree: "bench", imports: []string{"client", "internal"}},
	{tree: "internal", imports: []string{}},
	{tree: "internal/machine", imports: []string{"protocol"}},
	{tree: "internal/queue/sharestate", imports: []string{"coordinator", "protocol", "internal"}},
	{tree: "internal/node", outside: []string{"broker"}, imports: []string{
		"cluster", "replication", "partition", "log", "protocol", "internal",
	}},
	{tree: "internal/queue/sharehub", imports: []string{"partition", "log", "protocol", "internal"}},
	{tree: "internal/coordinators/shard", imports: []string{"replication", "partition", "log", "protocol", "internal"}},
	{tree: "internal/admin", imports: []string{"cluster/configs", "cluster/plan", "internal"}},
	{tree: "internal/testing/simtest", any: true},
	{tree: "internal/testing/released", any: true},
}

// confined lists modules that only some trees may import. This holds for tests too, unless
// testsToo is false.
var confined = []struct {
	path     string // an import path, or the beginning of one
	trees    []string
	testsToo bool
	why      string
}{
	{
		path:     "github.com/hashicorp/raft",
		trees:    []string{"replication"},
		testsToo: true,
		why:      "only replication knows the Raft library",
	},
	{
		path:     module + "/internal/coordinators/shard",
		trees:    []string{"broker"},
		testsToo: true,
		why:      "a state machine knows no partition: it imports internal/machine",
	},
	{
		path:     module + "/internal/admin",
		trees:    []string{"cmd", "console", "internal/admin", "client/fanfoldtest", "internal/testing/simtest"},
		testsToo: true,
		why:      "it asks a cluster from outside: a broker knows by itself",
	},
	{
		path:     "github.com/spf13/",
		trees:    []string{"cmd", "interop"},
		testsToo: true,
		why:      "flags and configuration files end in cmd",
	},
	{
		path:  "github.com/twmb/franz-go/pkg/kgo",
		trees: []string{"cmd", "client", "bench", "interop", "internal"},
		why:   "a broker is no client",
	},
	{
		path:  "github.com/twmb/franz-go/pkg/kadm",
		trees: []string{"cmd", "client", "bench", "interop", "internal"},
		why:   "a broker is no client",
	},
}

// banned lists packages that nobody may import.
var banned = map[string]string{
	"log":       "the standard library's log is banned: use log/slog",
	"math/rand": "math/rand is banned: use math/rand/v2",
}

// namelessNames lists names that say nothing about a package's purpose.
var namelessNames = []string{
	"base", "common", "helper", "helpers", "misc", "shared", "types", "util", "utils",
}

// holds reports whether a package or directory is tree, or is below it.
func holds(tree, path string) bool {
	return path == tree || strings.HasPrefix(path, tree+"/")
}

// ruleFor returns the rule for the package at path in the module.
func ruleFor(path string) (rule, bool) {
	var found rule
	for _, r := range rules {
		if holds(r.tree, path) && len(r.tree) > len(found.tree) {
			found = r
		}
	}
	return found, found.tree != ""
}

// allows reports whether a package with this rule may import the one at path. outside says
// that the import is in an external test.
func (r rule) allows(path string, outside bool) bool {
	if r.any || holds(r.tree, path) {
		return true
	}
	has := func(tree string) bool { return holds(tree, path) }
	return slices.ContainsFunc(r.imports, has) || outside && slices.ContainsFunc(r.outside, has)
}
