//go:build processes

package production

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// sideBySide is how many rows run at a time. Rows mostly wait, so it does not depend on the cores.
const sideBySide = 6

type row struct {
	name   string // the operations, separated by ", ", and perhaps a remark in brackets
	rights string // arguments of `fanfold acl add USER`, separated by ";"
	given  step   // the administrator's set-up; may be nil
	steps  steps
}

// clients says how the rows of a table run.
type clients struct {
	program string // the command line, or the program that uses the library; empty: the nodes' program
	alone   bool   // one row after the other
	release string // the commit of the program; empty: today's. A released program runs each row at one node
}

// lacks reports whether the program is too old for a row.
func (c clients) lacks(r row) bool {
	switch {
	case strings.HasSuffix(r.name, "(newer)"):
		return c.release == proctest.GatewaysRelease
	case strings.HasSuffix(r.name, "(since 0.6)"):
		return c.release == proctest.GatewaysRelease || c.release == proctest.MirrorsRelease
	case strings.HasSuffix(r.name, "(since 0.7)"):
		return c.release == proctest.GatewaysRelease || c.release == proctest.MirrorsRelease || c.release == proctest.HistoriesRelease
	case strings.HasSuffix(r.name, "(since 0.8)"):
		return slices.Contains([]string{proctest.GatewaysRelease, proctest.MirrorsRelease, proctest.HistoriesRelease, proctest.ResultsRelease}, c.release)
	}
	return strings.HasSuffix(r.name, "(unreleased)") && c.release != ""
}

func TestProduction(t *testing.T) {
	program := *binary
	if program == "" {
		program = buildFanfold(t)
	}
	t.Run("complete", func(t *testing.T) { testEveryOperationHasARow(t, program) })

	cl := startCluster(t, program)
	t.Run("checks", cl.testChecksAreNotLogged)
	t.Run("command", func(t *testing.T) { cl.run(t, commandRows, clients{}) })
	t.Run("library", func(t *testing.T) {
		cl.run(t, libraryRows, clients{program: build(t, root, "./internal/testing/production/testdata/library")})
	})
	t.Run("http", func(t *testing.T) { cl.run(t, httpRows, clients{}) })
	t.Run("sqs", func(t *testing.T) { cl.run(t, sqsRows, clients{}) })
	t.Run("sns", func(t *testing.T) { cl.run(t, snsRows, clients{}) })
	t.Run("amqp", func(t *testing.T) { cl.run(t, amqpRows, clients{}) })
	t.Run("management", func(t *testing.T) { cl.run(t, managementRows, clients{}) })
	t.Run("console", func(t *testing.T) { cl.run(t, consoleRows, clients{}) })
	t.Run("roles", func(t *testing.T) { cl.run(t, roleRows, clients{}) })
	t.Run("hidden", func(t *testing.T) {
		cl.run(t, hiddenRows, clients{})
		cl.run(t, hiddenClusterRows, clients{alone: true})
	})
	t.Run("tiered", func(t *testing.T) {
		cl.run(t, tieredRows, clients{})
		cl.run(t, tieredClusterRows, clients{alone: true})
	})
	t.Run("mirror", func(t *testing.T) { cl.run(t, mirrorRows, clients{}) })
	t.Run("reverse", func(t *testing.T) { cl.run(t, reverseRows, clients{alone: true}) })
	t.Run("cluster", func(t *testing.T) { cl.run(t, clusterRows, clients{alone: true}) })
	t.Run("released", func(t *testing.T) {
		cl.runReleased(t, proctest.LastRelease, "main.go", "jobs.go", "running.go", "warnings.go", "attempts.go", "duplicates.go", "results.go", "streams.go")
	})
	t.Run("0.7", func(t *testing.T) {
		cl.runReleased(t, proctest.ResultsRelease, "main.go", "jobs.go", "running.go", "warnings.go", "attempts.go", "duplicates.go", "results.go")
	})
	t.Run("0.6", func(t *testing.T) {
		cl.runReleased(t, proctest.HistoriesRelease, "main.go", "jobs.go", "running.go", "warnings.go", "attempts.go", "duplicates.go")
	})
	t.Run("0.5", func(t *testing.T) {
		cl.runReleased(t, proctest.MirrorsRelease, "main.go", "jobs.go", "running.go", "warnings.go")
	})
	t.Run("older", func(t *testing.T) {
		longtest.OnlyLong(t, "it builds an old release")
		cl.runReleased(t, proctest.GatewaysRelease, "main.go")
	})
	cl.audit.checkLate(t, cl.nodes)
}

// runReleased runs the rows with the Go library and the command line of a release. files are those of
// testdata/library that the release can compile.
func (cl *cluster) runReleased(t *testing.T, release string, files ...string) {
	args := []string{"-trimpath"}
	for _, name := range files {
		path, err := filepath.Abs(filepath.Join("testdata", "library", name))
		must(t, err)
		args = append(args, path)
	}
	old := build(t, proctest.ReleaseSource(t, release), args...)
	cl.run(t, libraryRows, clients{program: old, release: release})
	old = proctest.ReleaseBinary(t, release)
	cl.run(t, commandRows, clients{program: old, release: release})
	cl.run(t, clusterRows, clients{program: old, release: release, alone: true})
}

var words = regexp.MustCompile(`\w[\w-]*`)

func (cl *cluster) run(t *testing.T, rows []row, with clients) {
	var running sync.WaitGroup
	turns := make(chan struct{}, sideBySide)
	for i, r := range rows {
		if with.lacks(r) {
			continue
		}
		nodes := cl.nodes
		if with.release != "" {
			nodes = []*node{nodes[i%len(nodes)]}
		}
		turns <- struct{}{}
		running.Go(func() {
			defer func() { <-turns }()
			t.Run(strings.Join(words.FindAllString(r.name, -1), "_"), func(t *testing.T) {
				for _, n := range nodes {
					t.Run(fmt.Sprint("node", n.id), func(t *testing.T) { r.run(cl.newCaller(t, n), with) })
				}
			})
		})
		if with.alone {
			running.Wait()
		}
	}
	running.Wait()
}

func (r row) run(c *caller, with clients) {
	c.t.Cleanup(c.removeAll)
	if r.given != nil {
		if err := r.given(c); err != nil {
			c.t.Fatalf("set-up: %v", err)
		}
	}
	// That release asks for more than the manual's rights, and nobody can mend that. So it runs as the administrator.
	if with.release != proctest.GatewaysRelease {
		must(c.t, c.becomeUser(r.rights))
	}
	must(c.t, spread(c))
	c.client = cmp.Or(with.program, c.program)
	if err := all(r.steps...)(c); err != nil {
		c.t.Errorf("as %s (%s): %v", c.user, c.expand(r.rights), err)
	}
	if !c.mayBeRefused {
		c.audit.check(c.t, c.nodes, c.user)
	}
}
