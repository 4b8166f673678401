package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// A library is a folder of sdk. Its language's own tools package it, in a copy that has the release's version.
type library struct {
	folder   string
	manifest string   // the file with the version number of the source
	sources  []string // the other files and folders
	version  string
	commands [][]string
	result   string // the pattern of the file that they make
}

func (r *release) libraries() []library {
	return []library{{
		folder: "typescript", manifest: "package.json", sources: []string{"LICENSE", "package-lock.json", "tsconfig.json", "tsconfig.cjs.json", "src"},
		version: r.version, result: "*.tgz",
		commands: [][]string{{"npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund"}, {"npm", "run", "build"}, {"npm", "pack", "--ignore-scripts"}},
	}, {
		folder: "python", manifest: "pyproject.toml", sources: []string{"LICENSE", "src"},
		version: pythonVersion(r.version), result: "*.whl",
		commands: [][]string{{"python3", "-m", "venv", "venv"}, {"venv/bin/pip", "wheel", "--no-deps", "--disable-pip-version-check", "."}},
	}}
}

func (r *release) packageLibrary(ctx context.Context, l library) error {
	dir := filepath.Join(r.work, l.folder)
	if err := l.copySources(r.root, r.number, dir); err != nil {
		return err
	}
	for _, command := range l.commands {
		if _, err := output(ctx, dir, []string{fmt.Sprint("SOURCE_DATE_EPOCH=", r.time.Unix())}, command...); err != nil {
			return err
		}
	}
	made, _ := filepath.Glob(filepath.Join(dir, l.result)) // a bad pattern finds nothing
	if len(made) != 1 {
		return fmt.Errorf("%d files are named %s, and not one", len(made), l.result)
	}
	content, err := os.ReadFile(made[0])
	if err != nil {
		return err
	}
	return r.write(filepath.Base(made[0]), func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	})
}

// copySources copies the library, and replaces the source's version number in its manifest.
func (l library) copySources(root, number, to string) error {
	files, err := readTrees(filepath.Join(root, "sdk", l.folder), append([]string{l.manifest}, l.sources...)...)
	if err != nil {
		return err
	}
	quoted := fmt.Appendf(nil, "%q", number)
	if !bytes.Contains(files[0].content, quoted) {
		return fmt.Errorf("%s does not have the version %s: see %s", l.manifest, number, numberFile)
	}
	files[0].content = bytes.Replace(files[0].content, quoted, fmt.Appendf(nil, "%q", l.version), 1)
	for _, f := range files {
		path := filepath.Join(to, f.name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(path, f.content, f.mode); err != nil {
			return err
		}
	}
	return nil
}

var pythonPrerelease = regexp.MustCompile(`^(?:(a)lpha|(b)eta|(rc))\.?(\d+)$`)

// pythonVersion returns a semantic version as PEP 440 has it. A pre-release for which that has no form
// becomes a development release, and keeps its name after the plus sign.
func pythonVersion(version string) string {
	version, local, _ := strings.Cut(version, "+")
	version, pre, _ := strings.Cut(version, "-")
	if parts := pythonPrerelease.FindStringSubmatch(pre); parts != nil {
		version += strings.Join(parts[1:], "")
	} else if pre != "" {
		version += ".dev0"
		local = pre + "." + local
	}
	words := strings.FieldsFunc(local, func(r rune) bool { return r == '.' || r == '-' })
	if len(words) == 0 {
		return version
	}
	return version + "+" + strings.Join(words, ".")
}
