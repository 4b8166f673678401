package main

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/zip"
)

const (
	source     = "../.."
	modulePath = "github.com/fanfold/fanfold"
)

// TestModule checks what `go install` and `go get` need of a published version. With
// FANFOLD_TIER=long it also runs them, which compiles everything again.
func TestModule(t *testing.T) {
	needGit(t)
	if _, err := os.Stat(filepath.Join(source, ".git")); err != nil {
		t.Skip("without a git checkout, it is not known which files would be published")
	}
	text, err := os.ReadFile(filepath.Join(source, "go.mod"))
	if err != nil {
		t.Fatal(err)
	}
	if mod, err := modfile.Parse("go.mod", text, nil); err != nil || len(mod.Replace)+len(mod.Exclude) > 0 {
		t.Errorf("go install refuses a go.mod with replace or exclude; error: %v", err)
	}
	var files []zip.File
	for name := range strings.SplitSeq(must(t, source, nil, "git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"), "\x00") {
		if _, err := sourceFile(name).Lstat(); name != "" && err == nil {
			files = append(files, sourceFile(name))
		}
	}
	published, err := zip.CheckFiles(files)
	if err != nil {
		t.Fatal(err)
	}
	const format = `{{$p := .ImportPath}}{{range .GoFiles}}{{$p}}/{{.}} {{end}}{{range .EmbedFiles}}{{$p}}/{{.}} {{end}}`
	for name := range strings.FieldsSeq(must(t, source, nil, "go", "list", "-deps", "-f", format, "./cmd/fanfold", "./client/...")) {
		if own, ok := strings.CutPrefix(name, modulePath+"/"); ok && !slices.Contains(published.Valid, own) {
			t.Errorf("%s would not be published", own)
		}
	}
	if os.Getenv("FANFOLD_TIER") == "long" {
		useFromOutside(t, files, string(text))
	}
}

// useFromOutside publishes the files as v1.2.3 in a module proxy on disk. It installs the program
// from there, and runs a program that uses the library.
func useFromOutside(t *testing.T, files []zip.File, goMod string) {
	t.Helper()
	dir := t.TempDir()
	var archive bytes.Buffer
	if err := zip.Create(&archive, module.Version{Path: modulePath, Version: "v1.2.3"}, files); err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string]string{"list": "v1.2.3\n", "v1.2.3.info": `{"Version": "v1.2.3"}`, "v1.2.3.mod": goMod, "v1.2.3.zip": archive.String()} {
		writeFile(t, filepath.Join(dir, "proxy", modulePath, "@v", name), content)
	}
	// The made-up version must not get into the user's module cache. That cache serves the libraries.
	must(t, source, nil, "go", "mod", "download")
	cache := strings.TrimSpace(must(t, dir, nil, "go", "env", "GOMODCACHE"))
	env := []string{
		"GOPROXY=file://" + dir + "/proxy,file://" + cache + "/cache/download", "GOSUMDB=off", "GOPRIVATE=none", "GONOPROXY=none",
		"GOMODCACHE=" + filepath.Join(dir, "cache"), "GOBIN=" + dir, "GOFLAGS=-modcacherw -trimpath", "CGO_ENABLED=0",
	}
	must(t, dir, env, "go", "install", modulePath+"/cmd/fanfold@v1.2.3")
	if told := must(t, dir, nil, filepath.Join(dir, "fanfold"), "--version"); told != "fanfold 1.2.3\n" {
		t.Errorf("the installed program says %q", told)
	}
	app := filepath.Join(dir, "app")
	writeFile(t, filepath.Join(app, "main.go"), `package main

import "`+modulePath+`/client"

var _ = client.New

func main() {}
`)
	must(t, app, env, "go", "mod", "init", "app")
	must(t, app, env, "go", "get", modulePath+"/client")
	must(t, app, env, "go", "run", ".")
}

// A sourceFile is the name of a file in the checkout.
type sourceFile string

func (f sourceFile) Path() string                 { return string(f) }
func (f sourceFile) Lstat() (os.FileInfo, error)  { return os.Lstat(filepath.Join(source, string(f))) }
func (f sourceFile) Open() (io.ReadCloser, error) { return os.Open(filepath.Join(source, string(f))) }

func needGit(t *testing.T) {
	t.Helper()
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("git is not installed")
	}
}

func must(t *testing.T, dir string, env []string, command ...string) string {
	t.Helper()
	out, err := output(t.Context(), dir, env, command...)
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

func writeFile(t *testing.T, path, content string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o644); err != nil {
		t.Fatal(err)
	}
}
