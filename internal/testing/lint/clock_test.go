package lint_test

import (
	"go/ast"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// notInANode lists the trees that may use the system clock, because they have no other.
// Certificates are here because nodes need TLS before they can compare their clocks.
var notInANode = []string{
	"bench/", "client/", "cmd/", "examples/", "internal/admin/", "internal/auth/certs/", "internal/auth/peertls/",
	"internal/backup/", "internal/clock/", "internal/kube/", "internal/mirror/",
	"internal/outbox/", "internal/worker/", "internal/queuebench/", "internal/testing/",
}

// inANodeAnyway lists the exceptions from notInANode.
var inANodeAnyway = []string{"internal/admin/inprocess/", "internal/backup/cuts/", "internal/mirror/mirrorplan/"}

// systemClockReaders lists the functions of a node that may take the system clock for the time of day, with the reasons.
var systemClockReaders = map[string]string{
	"broker admits":                       "crypto/tls validates certificates by the system clock",
	"broker newSessionCache":              "it only measures durations",
	"broker newTelemetry":                 "it only measures durations",
	"broker timeOf":                       "another program's node has no other clock",
	"internal/auth/audit submit":          "logs show the machine's time, like its other logs",
	"internal/gateway countConnection":    "it only limits a warning to one a second",
	"internal/gateway/declare checkThing": "it runs before the node starts",
	"internal/node Open":                  "the default for timeouts and for ordering the processes of one node",
	"internal/queue/share setClock":       "it adds the offset of the node's clock",
	"internal/queue/sharehub wallOffset":  "it computes that offset",
	"log NewSyncScheduler":                "it only measures durations",
	"log withDefaults":                    "a default that a node replaces",
	"partition New":                       "a default that a node replaces",
	"replication timestamp":               "without peers, the system clock is the node's time",
	"replication OpenNode":                "a default that a node replaces",
}

// A node's code may use time.Now for timeouts and durations. A time that is stored, sent or compared with a timestamp must
// come from package clock, because the system clock may be wrong.
func TestWallClockHasOneSource(t *testing.T) {
	longtest.FromCI(t, "it checks the types of all source")
	t.Parallel()
	packages, err := listPackages(runtime.GOOS, runtime.GOARCH, false)
	if err != nil {
		t.Fatal(err)
	}
	root, err := filepath.Abs(repository)
	if err != nil {
		t.Fatal(err)
	}
	relative := func(path string) string {
		return strings.TrimPrefix(filepath.ToSlash(path), filepath.ToSlash(root)+"/")
	}
	c := newChecker(t, runtime.GOARCH)
	c.info = &types.Info{Types: map[ast.Expr]types.TypeAndValue{}, Defs: map[*ast.Ident]types.Object{}, Uses: map[*ast.Ident]types.Object{}}
	var files []*ast.File
	for _, p := range packages {
		holds := func(tree string) bool { return strings.HasPrefix(relative(p.Dir)+"/", tree) }
		if p.ours() && (!slices.ContainsFunc(notInANode, holds) || slices.ContainsFunc(inANodeAnyway, holds)) {
			files = append(files, c.check(p, true)...)
		} else {
			c.check(p, false)
		}
	}
	unused := maps.Clone(systemClockReaders)
	reads := systemClockReads(files, c.info)
	for _, pos := range slices.Sorted(maps.Keys(reads)) {
		at := c.files.Position(pos)
		function := relative(filepath.Dir(at.Filename)) + " " + reads[pos]
		delete(unused, function)
		if systemClockReaders[function] == "" {
			t.Errorf("%s:%d: %s takes the system clock for the time of day; use the node's clock (internal/clock) here or in its callers", relative(at.Filename), at.Line, reads[pos])
		}
	}
	for function := range unused {
		t.Errorf("%s no longer reads the system clock; remove it from systemClockReaders", function)
	}
	t.Run("examples", func(t *testing.T) { checkClockExamples(t, c) })
}

const clockExamples = `package examples

import "time"

type lock struct{ since time.Time }
type stored struct{ At time.Time ` + "`json:\"at\"`" + ` }

func begin() lock                         { return lock{time.Now()} }
func timeout(l lock) bool                 { return time.Now().After(l.since.Add(time.Second)) }
func duration(l lock) time.Duration       { return time.Since(l.since) }
func timestamps(s stored, ms int64) bool  { return s.At.Before(time.UnixMilli(ms)) }
func caller() bool                        { return badParameter(time.Now(), stored{}) }

func badStamp() int64                     { return time.Now().UnixMilli() }
func badField(l lock) int64               { return l.since.Unix() }
func badAge(ms int64) time.Duration       { return time.Since(time.UnixMilli(ms)) }
func badParameter(t time.Time, s stored) bool { return t.After(s.At) }
func badJSON() stored                     { return stored{At: time.Now().Add(time.Hour)} }
func badValue() func() time.Time          { return time.Now }
`

func checkClockExamples(t *testing.T, c *checker) {
	p := listed{ImportPath: "examples", Dir: t.TempDir(), GoFiles: []string{"examples.go"}}
	if err := os.WriteFile(filepath.Join(p.Dir, p.GoFiles[0]), []byte(clockExamples), 0o600); err != nil {
		t.Fatal(err)
	}
	got := slices.Sorted(maps.Values(systemClockReads(c.check(p, true), c.info)))
	want := []string{"badAge", "badField", "badJSON", "badParameter", "badStamp", "badValue"}
	if !slices.Equal(got, want) {
		t.Errorf("the rule reports %v, want %v", got, want)
	}
}
