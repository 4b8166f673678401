// Command dist builds the files of a release: an archive for each platform, Debian packages, a
// container image, the npm package, the wheel, and their checksums. `make dist` runs it.
//
// The same source, version and releases of the tools give the same bytes on every machine. For that, no
// file gets the clock's time, or the owner and mode that it has in the checkout.
//
// It is a module of its own, because the broker does not need the libraries that write packages.
package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

const (
	homepage = "https://github.com/fanfold/fanfold"
	summary  = "Message broker for background jobs and event streams"

	allPlatforms = "linux/amd64,linux/arm64,darwin/amd64,darwin/arm64,windows/amd64,windows/arm64"
)

func main() {
	root := flag.String("root", "../..", "the `folder` of Fanfold's source")
	out := flag.String("out", "../../dist", "the `folder` for the files")
	version := flag.String("version", "", "the version, such as 1.2.3 (default: the tag of the commit, or the number in the source)")
	platforms := flag.String("platforms", allPlatforms, "a `list` of OS/ARCH")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, *root, *out, *version, *platforms)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "dist:", err)
		os.Exit(1)
	}
}

// A platform is a pair of GOOS and GOARCH.
type platform struct{ os, arch string }

func (p platform) String() string { return p.os + "/" + p.arch }

func parsePlatforms(list string) ([]platform, error) {
	var platforms []platform
	for name := range strings.SplitSeq(list, ",") {
		if !slices.Contains(strings.Split(allPlatforms, ","), name) {
			return nil, fmt.Errorf("unknown platform %q: choose from %s", name, allPlatforms)
		}
		goos, arch, _ := strings.Cut(name, "/")
		if p := (platform{goos, arch}); !slices.Contains(platforms, p) {
			platforms = append(platforms, p)
		}
	}
	return platforms, nil
}

// A release is one run of this program.
type release struct {
	stamp
	root string // the source
	out  string // where the files go
	work string // a temporary folder

	programs map[platform]*program        // those that are built
	sums     map[string][sha256.Size]byte // of the files in out, by name
}

func run(ctx context.Context, root, out, version, platformList string) error {
	platforms, err := parsePlatforms(platformList)
	if err != nil {
		return err
	}
	number, err := readNumber(root)
	if err != nil {
		return err
	}
	r := &release{root: root, out: out, programs: map[platform]*program{}, sums: map[string][sha256.Size]byte{}}
	if r.stamp, err = newStamp(version, number, readCheckout(ctx, root), os.Getenv("SOURCE_DATE_EPOCH")); err != nil {
		return err
	}
	for _, warning := range r.warnings() {
		fmt.Fprintln(os.Stderr, "dist: warning:", warning)
	}
	if err := os.MkdirAll(out, 0o755); err != nil {
		return err
	}
	if r.work, err = os.MkdirTemp("", "fanfold-dist-"); err != nil {
		return err
	}
	defer os.RemoveAll(r.work)

	fmt.Printf("Fanfold %s\n", r.version)
	began := time.Now()
	for _, l := range r.libraries() { // first, so that a missing tool shows at once
		if err := r.packageLibrary(ctx, l); err != nil {
			return fmt.Errorf("package sdk/%s (the libraries need npm, and python3 with venv): %w", l.folder, err)
		}
	}
	var linux []*program
	for i, p := range platforms {
		fmt.Printf("[%d/%d] building %s\n", i+1, len(platforms), p)
		built, err := r.packagePlatform(ctx, p)
		if err != nil {
			return fmt.Errorf("%s: %w", p, err)
		}
		if p.os == "linux" {
			linux = append(linux, built)
		}
	}
	fmt.Println("finishing")
	if len(linux) > 0 {
		if err := r.write(r.name("image.tar"), func(w io.Writer) error { return r.writeImage(w, linux) }); err != nil {
			return err
		}
	}
	if err := r.write("SHA256SUMS", r.writeChecksums); err != nil {
		return err
	}
	fmt.Printf("%d files after %s\n", len(r.sums), time.Since(began).Round(time.Second))
	return nil
}

// packagePlatform writes the archive of a platform, and for Linux the Debian package.
func (r *release) packagePlatform(ctx context.Context, p platform) (*program, error) {
	built, err := r.build(ctx, p)
	if err != nil {
		return nil, err
	}
	documents, err := r.documents(ctx)
	if err != nil {
		return nil, err
	}
	documents = append(documents, built.licenses...)
	folder, ending, pack := r.name(p.os+"_"+p.arch), ".tar.gz", writeTarGz
	if p.os == "windows" {
		ending, pack = ".zip", writeZip
	}
	files := below(folder, append([]file{built.binary}, documents...))
	if err := r.write(folder+ending, func(w io.Writer) error { return pack(w, files, r.time) }); err != nil {
		return nil, err
	}
	if p.os == "linux" {
		err = r.write(r.name(p.arch+".deb"), func(w io.Writer) error { return r.writeDeb(ctx, w, built, documents) })
	}
	return built, err
}

// name returns the name of one of the release's files.
func (r *release) name(ending string) string { return "fanfold_" + r.version + "_" + ending }

// write makes a file of the release, and notes its checksum. If fill fails, no file is made.
func (r *release) write(name string, fill func(io.Writer) error) error {
	var content bytes.Buffer
	if err := fill(&content); err != nil {
		return fmt.Errorf("make %s: %w", name, err)
	}
	if err := os.WriteFile(filepath.Join(r.out, name), content.Bytes(), 0o644); err != nil {
		return err
	}
	r.sums[name] = sha256.Sum256(content.Bytes())
	fmt.Printf("      %5.1f MB  %s\n", float64(content.Len())/1e6, name)
	return nil
}

// writeChecksums writes what `sha256sum --check` reads.
func (r *release) writeChecksums(w io.Writer) error {
	for _, name := range slices.Sorted(maps.Keys(r.sums)) {
		if _, err := fmt.Fprintf(w, "%x  %s\n", r.sums[name], name); err != nil {
			return err
		}
	}
	return nil
}

// output runs a command in dir, with more variables in its environment, and returns what it prints.
func output(ctx context.Context, dir string, env []string, command ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), env...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("run %s %s: %w: %s", command[0], command[1], err, bytes.TrimSpace(stderr.Bytes()))
	}
	return out, nil
}
