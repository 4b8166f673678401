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

// layers lists the groups of packages from the top down. A group is a tree of the module, and a
// package belongs to the longest tree that holds it. It may import its own group and the layers
// below. Groups of one layer do not import each other.
var layers = [][]string{
	{"cmd", "interop", "deploy", "examples", "bench/compare", "internal/testing/released"},
	{"client/fanfoldtest", "internal/testing/servertest", "internal/testing/simtest"},
	{"internal/server", testTools},
	{"broker"},
	{"internal/web"},
	{"internal/gateway", "internal/mirror"},
	{"internal/admin/inprocess", "internal/apply", "internal/queuebench"},
	{"bench", "internal/backup", "internal/outbox", "internal/worker"},
	{"client", "internal/admin", "internal/mirror/mirrorplan", "internal/queue/queueapi"},
	{"internal/queue"},
	{"internal/backup/cuts", "internal/coordinators"},
	{"internal/peercall"},
	{"internal/host", "internal/kube"},
	{"internal/formats/backupwire", "internal/node"},
	{"internal/demotion", "internal/featurelevel", "internal/files/declared", "internal/tier"},
	{"cluster", "coordinator", "partition", "replication"},
	{"log", "internal/auth", "internal/formats/findingwire", "internal/machine", "internal/formats/mirrorwire", "internal/telemetry", "internal/formats/manifest", "internal/formats/tierwire"},
	{"internal/formats/amqp/message"}, // a format of records, which a redrive has to know
	{"protocol", "internal/formats/amqp/frame", "internal/files", "internal/objectstore", "internal/formats/queuewire"},
	{"internal/finding", "internal/formats/setting"},
	{"internal/clock", "internal/deadnode", "internal/groupcall", "internal/inflight", "internal/pauseclock", "internal/stackgrow", "internal/text", "internal/vfs", "internal/wire"},
	{"internal/advertised", "internal/binread", "internal/budget", "internal/errno", "internal/invariants", "internal/keyhash", "internal/lock", "internal/logextra", "internal/heldjobs", "internal/passivewait", "internal/raftextra", "internal/risk", "internal/sorted", "internal/traffic", "internal/tree", "internal/version", "internal/wait"},
	{"internal/stress"},
}

// testTools is the tree that every test may import.
const testTools = "internal/testing"

// storage lists the trees that reach the partitions of this node.
var storage = []string{"log", "partition", "replication", "internal/node", "internal/host", "internal/coordinators"}

// queueCore lists the inner packages of the queue. Its service, internal/queue, is in front of them.
var queueCore = []string{
	"internal/queue/share", "internal/queue/sharehub", "internal/queue/sharestate", "internal/queue/deadletter", "internal/queue/spill",
	"internal/queue/lease", "internal/queue/limiter", "internal/queue/adviser", "internal/queue/retention", "internal/queue/removal",
	"internal/queue/results",
}

// barriers lists what some trees may not import, although it is below them.
var barriers = []struct {
	from, to []string
	except   []string // trees within from and to that it does not hold for
	why      string
}{
	{
		from: []string{"internal/gateway", "internal/web"},
		to:   slices.Concat(storage, queueCore),
		why:  "a gateway translates, and calls the queue's service",
	},
	{
		from:   []string{"client", "bench", "internal/queuebench", "internal/admin", "internal/apply", "internal/outbox", "internal/worker", "internal/queue/queuemake"},
		to:     slices.Concat(storage, queueCore),
		except: []string{"client/fanfoldtest"},
		why:    "it asks a cluster from outside",
	},
	{
		from:   []string{"client"},
		to:     []string{"cluster", "coordinator", "internal/auth", "internal/queue"},
		except: []string{"client/fanfoldtest", "internal/queue/jobs/steps", "internal/queue/queuemake"},
		why:    "a program that uses the library should not link the broker",
	},
	{
		from: []string{"cluster", "coordinator", "internal/queue/share", "internal/queue/sharestate", "internal/queue/limiter"},
		to:   storage,
		why:  "a state machine knows no partition",
	},
	{
		from:   []string{"log"},
		to:     []string{"protocol"},
		except: []string{"protocol/record"},
		why:    "a log knows batches, and no requests",
	},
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
		path:     "github.com/tidwall/btree",
		trees:    []string{"internal/sorted"},
		testsToo: true,
		why:      "a field that names a btree slows the build of every package above it",
	},
	{
		path:  "github.com/jackc/",
		trees: []string{"internal/outbox", "interop", testTools},
		why:   "only the relay has a database driver; the library uses its caller's",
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

// patternFunctions lists the functions that build something from the text of a regular expression.
var patternFunctions = map[string][]string{
	"regexp":        {"Compile", "CompilePOSIX", "MustCompile", "MustCompilePOSIX", "Match", "MatchString", "MatchReader"},
	"regexp/syntax": {"Parse", "Compile"},
}

// compilesPatterns lists the trees that may call them with more than a literal. All but the first are no part of the product.
var compilesPatterns = []string{"internal/text/pattern", testTools, "interop", "deploy", "bench/compare"}

// namelessNames lists names that say nothing about a package's purpose.
var namelessNames = []string{
	"base", "common", "helper", "helpers", "misc", "shared", "types", "util", "utils",
}

// holds reports whether a package or directory is tree, or is below it.
func holds(tree, path string) bool {
	return path == tree || strings.HasPrefix(path, tree+"/")
}

// holdsAny reports whether one of the trees holds path.
func holdsAny(trees []string, path string) bool {
	return slices.ContainsFunc(trees, func(tree string) bool { return holds(tree, path) })
}

// groupOf returns the group of the package at path in the module, and its layer. The group is empty
// if no layer has the package.
func groupOf(path string) (group string, layer int) {
	for i, trees := range layers {
		for _, tree := range trees {
			if holds(tree, path) && len(tree) > len(group) {
				group, layer = tree, i
			}
		}
	}
	return group, layer
}

// refusal says why the package at from may not import the one at to. It is empty if it may.
func refusal(from, to string) string {
	group, layer := groupOf(from)
	if other, its := groupOf(to); other != group && its <= layer {
		return "imports point down"
	}
	for _, b := range barriers {
		if holdsAny(b.from, from) && holdsAny(b.to, to) && !holdsAny(b.except, from) && !holdsAny(b.except, to) {
			return b.why
		}
	}
	return ""
}
