package lint_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// allTags are the build tags that select all tests.
const allTags = "ci,processes"

// platforms are those that the program is built for.
var platforms = []string{"linux/amd64", "linux/arm64", "darwin/amd64", "darwin/arm64", "windows/amd64", "windows/arm64"}

// TestOtherPlatforms checks the types of all packages and their tests as the
// compiler would for each platform, from source: that takes seconds, where to
// build what they depend on takes minutes.
func TestOtherPlatforms(t *testing.T) {
	longtest.FromCI(t, "it reads all source five times")
	for _, platform := range platforms {
		if platform == runtime.GOOS+"/"+runtime.GOARCH {
			continue // the compiler does it
		}
		t.Run(platform, func(t *testing.T) {
			t.Parallel()
			system, arch, _ := strings.Cut(platform, "/")
			packages, err := listPackages(system, arch, true)
			if err != nil {
				t.Fatal(err)
			}
			c := newChecker(t, arch)
			for _, p := range packages {
				c.check(p, p.ours()) // the functions of other modules do not matter
			}
		})
	}
}

// listed is a package as `go list` prints it.
type listed struct {
	ImportPath, Dir string
	GoFiles         []string
	ImportMap       map[string]string // of paths in the source, where they stand for others
	Module          *struct{ Main bool }
}

// ours reports whether the package is of this module.
func (p listed) ours() bool { return p.Module != nil && p.Module.Main }

// listPackages returns the packages of the module, their tests if they are wanted, and all that
// they import, which come before them.
func listPackages(system, arch string, tests bool) (packages []listed, err error) {
	cmd := exec.Command("go", "list", "-tags="+allTags, "-deps", fmt.Sprint("-test=", tests), "-json=ImportPath,Dir,GoFiles,ImportMap,Module", "./...")
	cmd.Dir = repository
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+system, "GOARCH="+arch)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w\n%s", err, stderr.String())
	}
	for decoder := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p listed
		if err := decoder.Decode(&p); errors.Is(err, io.EOF) {
			return packages, nil
		} else if err != nil {
			return nil, fmt.Errorf("decode what go list says: %w", err)
		}
		packages = append(packages, p)
	}
}

type checker struct {
	t       *testing.T
	arch    string
	files   *token.FileSet
	checked map[string]*types.Package
	info    *types.Info // nil: the types of expressions are not kept
}

func newChecker(t *testing.T, arch string) *checker {
	return &checker{t: t, arch: arch, files: token.NewFileSet(), checked: map[string]*types.Package{"unsafe": types.Unsafe}}
}

// check checks a package whose imports have been, with the bodies of its functions or without. It returns its files.
func (c *checker) check(p listed, bodies bool) []*ast.File {
	if c.checked[p.ImportPath] != nil || strings.HasSuffix(p.ImportPath, ".test") { // a generated main package
		return nil
	}
	var files []*ast.File
	for _, name := range p.GoFiles {
		f, err := parser.ParseFile(c.files, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			c.t.Fatal(err)
		}
		files = append(files, f)
	}
	config := types.Config{
		Importer:         importer{c, p.ImportMap},
		IgnoreFuncBodies: !bodies,
		Sizes:            types.SizesFor("gc", c.arch),
		Error:            func(err error) { c.t.Error(err) },
	}
	path, _, _ := strings.Cut(p.ImportPath, " ") // of a package with its tests: "x [x.test]"
	c.checked[p.ImportPath], _ = config.Check(path, c.files, files, c.info)
	return files
}

type importer struct {
	*checker
	paths map[string]string
}

func (i importer) Import(path string) (*types.Package, error) {
	if other := i.paths[path]; other != "" {
		path = other
	}
	if p := i.checked[path]; p != nil {
		return p, nil
	}
	return nil, fmt.Errorf("package %s has not been checked", path)
}
