package version

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

const numberPattern = `\d+\.\d+\.\d+`

// copies lists the files that repeat the version number. Each pattern matches the text directly before a copy.
var copies = []struct{ file, before string }{
	{"deploy/chart/Chart.yaml", `(?m)^version: `},
	{"deploy/chart/Chart.yaml", `(?m)^appVersion: "`},
	{"deploy/kubernetes/fanfold.yaml", `image: fanfold:`},
	{"deploy/kubernetes/recover.yaml", `image: fanfold:`},
	{"sdk/python/pyproject.toml", `(?m)^version = "`},
	{"sdk/typescript/package.json", `"version": "`},
	{"sdk/typescript/package-lock.json", `"name": "fanfold",\s+"version": "`},
	{"README.md", `fanfold/fanfold@v`},
	{"docs/guides/typescript.md", `fanfold-`},
	{"docs/operation/install.md", `(?:fanfold[-_:]|fanfold +|[Vv]ersion |VERSION=|\x60)`},
}

// Pre-releases are spelled differently in npm, Python and Debian, so only `make dist VERSION=…` supports them.
func TestNumberHasThreeParts(t *testing.T) {
	if !regexp.MustCompile(`^` + numberPattern + `$`).MatchString(Number) {
		t.Errorf("Number is %q, want MAJOR.MINOR.PATCH", Number)
	}
}

func TestCopiesAreCurrent(t *testing.T) {
	for _, c := range copies {
		path := filepath.Join("..", "..", filepath.FromSlash(c.file))
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		// The second group keeps the pattern from matching the start of an IP address.
		pattern := regexp.MustCompile(`(` + c.before + `)` + numberPattern + `([^.\d]|\.\D)`)
		current := pattern.ReplaceAllString(string(text), "${1}"+Number+"${2}")
		switch {
		case !pattern.Match(text):
			t.Errorf("%s has no version number after %s", c.file, c.before)
		case current == string(text):
		case os.Getenv("FANFOLD_REWRITE") == "":
			t.Errorf("%s has a version other than %s; run: FANFOLD_REWRITE=1 go test ./internal/version", c.file, Number)
		default:
			if err := os.WriteFile(path, []byte(current), 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
}
