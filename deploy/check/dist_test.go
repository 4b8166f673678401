package check

import (
	"archive/zip"
	"context"
	"crypto/sha256"
	"debug/buildinfo"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// version is that of the release under test.
const version = "1.2.3-rc.1"

// dist is the folder with the files of the release.
var dist string

// long asks for the long form: all platforms, and each of them twice.
var long = os.Getenv("FANFOLD_TIER") == "long"

// platforms returns those of the release under test, as OS/ARCH.
func platforms() []string {
	if long {
		return []string{"linux/amd64", "linux/arm64", "darwin/amd64", "darwin/arm64", "windows/amd64", "windows/arm64"}
	}
	return []string{runtime.GOOS + "/" + runtime.GOARCH}
}

// makeDist runs the program of `make dist`.
func makeDist(ctx context.Context, out string, env ...string) error {
	cmd := exec.CommandContext(ctx, "go", "run", "-C", "../dist", ".", "-version", "v"+version, "-out", out)
	if !long {
		cmd.Args = append(cmd.Args, "-platforms", platforms()[0])
	}
	cmd.Env = append(cmd.Environ(), env...)
	if said, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("make dist: %w\n%s", err, said)
	}
	return nil
}

// released returns the path of one of the release's files.
func released(ending string) string { return filepath.Join(dist, "fanfold_"+version+"_"+ending) }

// unpack unpacks the archive of a platform in dir, and returns the folder that it has.
func unpack(ctx context.Context, platform, dir string) (string, error) {
	archive := released(strings.ReplaceAll(platform, "/", "_"))
	folder := filepath.Join(dir, filepath.Base(archive))
	if strings.HasPrefix(platform, "windows/") {
		files, err := zip.OpenReader(archive + ".zip")
		if err != nil {
			return "", err
		}
		defer files.Close()
		return folder, os.CopyFS(dir, files)
	}
	if said, err := exec.CommandContext(ctx, "tar", "-xzf", archive+".tar.gz", "-C", dir).CombinedOutput(); err != nil {
		return "", fmt.Errorf("unpack %s: %w\n%s", archive, err, said)
	}
	return folder, nil
}

func TestChecksums(t *testing.T) {
	files, err := filepath.Glob(filepath.Join(dist, "fanfold*"))
	if err != nil {
		t.Fatal(err)
	}
	var want strings.Builder
	for _, path := range files {
		fmt.Fprintf(&want, "%x  %s\n", sha256.Sum256([]byte(read(t, path))), filepath.Base(path))
	}
	equal(t, "SHA256SUMS", read(t, filepath.Join(dist, "SHA256SUMS")), want.String())
	if long {
		equal(t, "the number of archives, packages, images and libraries", len(files), 6+2+1+2)
	}
}

// TestArchives checks that each archive has the program for its platform, and the license of every
// library that the program itself names.
func TestArchives(t *testing.T) {
	for _, platform := range platforms() {
		folder, err := unpack(t.Context(), platform, t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		goos, arch, _ := strings.Cut(platform, "/")
		program := filepath.Join(folder, "fanfold")
		if goos == "windows" {
			program += ".exe"
		}
		info, err := buildinfo.ReadFile(program)
		if err != nil {
			t.Fatal(err)
		}
		contains(t, "the build of "+platform, info.String(), "GOOS="+goos, "GOARCH="+arch, "CGO_ENABLED=0", "-trimpath=true")
		contains(t, "the program of "+platform, read(t, program), version)
		licenses := []string{"Go and its standard library", "htmx-LICENSE", "uplot-LICENSE", "Mozilla Public License"}
		for _, library := range info.Deps {
			licenses = append(licenses, "\n"+library.Path+"@"+library.Version+": ")
		}
		contains(t, "THIRD-PARTY-LICENSES", read(t, filepath.Join(folder, "THIRD-PARTY-LICENSES")), licenses...)
		for _, name := range []string{"LICENSE", "README.md", "docs/operation/install.md", "deploy/systemd/fanfold.service"} {
			equal(t, "whether the archive has the checkout's "+name, read(t, filepath.Join(folder, name)) == read(t, "../../"+name), true)
		}
	}
	told, err := tell(t.Context(), nil, "version")
	if err != nil {
		t.Fatal(err)
	}
	contains(t, "the version", string(told), "fanfold   "+version+"\n")
	if long {
		again := t.TempDir()
		if err := makeDist(t.Context(), again, "TZ=Asia/Tokyo", "GOAMD64=v3"); err != nil {
			t.Fatal(err)
		}
		equal(t, "SHA256SUMS of a second build", read(t, filepath.Join(again, "SHA256SUMS")), read(t, filepath.Join(dist, "SHA256SUMS")))
	}
}
