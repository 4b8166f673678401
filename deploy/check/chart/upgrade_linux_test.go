package chart

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// earlierRelease is a row of the table of releases in docs/operation/upgrades.md. Its version is also its image tag.
type earlierRelease struct{ version, commit string }

var (
	// lastRelease can be upgraded one node at a time.
	lastRelease = earlierRelease{"0.8", "f0ee81b72dcf"}
	// firstChartRelease is too old for a rolling upgrade.
	firstChartRelease = earlierRelease{"0.4", "3d7ba9822492"}
)

// The feature levels of lastRelease and of the program under test, as the status prints them.
const (
	heldLevel  = "feature level 15 (finalization pending)"
	finalLevel = "feature level 16\n"
)

// A cluster that is too old for a rolling upgrade is upgraded with the commands in the manual.
func (p *plane) testFullRestart(t *testing.T) {
	const nodes = "--selector=app.kubernetes.io/name=fanfold"
	r := p.installEarlier(t, "full-restart", firstChartRelease)
	l := r.startLoad()

	r.refused("a rolling upgrade from a release before 0.5 is not possible", "--set=image.tag=new")
	r.upgradeImage("--no-hooks") // an operator goes ahead without stopping the other nodes
	r.awaitLog("fanfold-2", "waiting for the upgrade of nodes 0, 1")
	l.awaitJobs(5) // the two old nodes still serve

	r.kubectl("annotate", "pods", nodes, "--overwrite", "fanfold/force-stop=true")
	r.upgradeImage("--no-hooks")
	r.kubectl("delete", "pods", nodes, "--ignore-not-found", "--timeout="+patience.String())
	r.settle()

	l.awaitJobs(5)
	r.upgradeClient()
	r.await("cluster status", finalLevel)
	l.check()
}

// An upgrade that holds the feature level is rolled back, repeated without the setting, and then finalized.
func (p *plane) testGoingBack(t *testing.T) {
	r := p.installEarlier(t, "going-back", lastRelease)
	r.upgradeClient()
	l := r.startLoad()

	r.upgradeImage(`--set=settings.upgrade\.hold=true`)
	r.settle()
	r.await("cluster status", heldLevel)

	succeed(t, "helm", "rollback", "fanfold", "--namespace="+r.namespace)
	r.settle()
	contains(t, r.kubectl("get", "pods", "-o=jsonpath={.items[*].spec.containers[0].image}"),
		strings.TrimSpace(strings.Repeat("fanfold:"+lastRelease.version+" ", 3)))
	l.awaitJobs(5)

	r.upgradeImage() // the hold is in the metadata, so it survives the rollback
	r.settle()
	r.await("cluster status", heldLevel)
	r.await("cluster finalize", "The upgrade is finalized")
	r.await("cluster status", finalLevel)
	l.check()
}

// installEarlier installs the chart and the image of an earlier release. The client has that image too.
func (p *plane) installEarlier(t *testing.T, namespace string, e earlierRelease) *release {
	source := e.checkOut(t)
	p.programs.Store(e.version, e.build(t, source))
	tag := "--set=image.tag=" + e.version
	r := p.newRelease(t, namespace, tag)
	succeed(t, "helm", "install", "fanfold", filepath.Join(source, "deploy", "chart"), tag,
		"--namespace="+namespace, "--wait", "--timeout="+patience.String())
	r.settle()
	return r
}

// upgradeImage changes to the chart and the image under test. It keeps the other values, and does not wait for the pods.
func (r *release) upgradeImage(args ...string) {
	r.t.Helper()
	always := []string{"upgrade", "fanfold", chartDir, "--namespace=" + r.namespace, "--reuse-values", "--set=image.tag=new"}
	succeed(r.t, "helm", append(always, args...)...)
}

// upgradeClient replaces the client's program with the one under test. Commands may be running meanwhile.
func (r *release) upgradeClient() {
	r.t.Helper()
	path := filepath.Join(r.client.root, "fanfold")
	must(r.t, os.Link(*binary, path+".new"))
	must(r.t, os.Rename(path+".new", path))
}

// checkOut returns a directory with the files of the release. It skips the test if git does not have the commit.
func (e earlierRelease) checkOut(t *testing.T) string {
	git := func(args ...string) error {
		_, err := output(exec.CommandContext(t.Context(), "git", append([]string{"-C", "../../.."}, args...)...))
		return err
	}
	if err := git("cat-file", "-e", e.commit+"^{commit}"); err != nil {
		t.Skipf("git does not have release %s; in a shallow clone, run: git fetch --unshallow\n%v", e.version, err)
	}
	archive, source := filepath.Join(t.TempDir(), "source.tar"), t.TempDir()
	must(t, git("archive", "--output="+archive, e.commit))
	succeed(t, "tar", "-xf", archive, "-C", source)
	return source
}

// build returns the program of the release. It is linked statically, because a pod's root directory has no libraries.
func (e earlierRelease) build(t *testing.T, source string) string {
	program := filepath.Join(home, "fanfold-"+e.version)
	build := exec.CommandContext(t.Context(), "go", "build", "-C", source, "-trimpath", "-buildvcs=false", "-o", program, "./cmd/fanfold")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	_, err := output(build)
	must(t, err)
	return program
}
