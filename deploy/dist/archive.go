package main

import (
	"archive/tar"
	"archive/zip"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"time"
)

// A file is an entry of an archive, a package or an image.
type file struct {
	name    string      // relative, with slashes
	mode    fs.FileMode // with fs.ModeDir for a folder
	owner   int         // the id of its user and of its group
	content []byte
}

func plain(name string, content []byte) file { return file{name: name, mode: 0o644, content: content} }

// below returns the files with their names in a folder.
func below(folder string, files []file) []file {
	moved := make([]file, len(files))
	for i, f := range files {
		f.name = path.Join(folder, f.name)
		moved[i] = f
	}
	return moved
}

// documentTrees are the manual, and the files that it links to or tells people to install.
var documentTrees = []string{
	"README.md", "CHANGELOG.md", "docs", "deploy/README.md", "deploy/compose.yaml", "deploy/compose.sqs-amqp.yaml",
	"deploy/chart", "deploy/grafana", "deploy/kubernetes", "deploy/local-cluster.sh", "deploy/prometheus", "deploy/systemd",
	"deploy/compose.dev.yaml", "CONTRIBUTING.md", "SECURITY.md", "bench/README.md", "bench/RESULTS.md", "bench/results", "examples",
	"client/example_test.go", "client/jobs_example_test.go", "client/queues_example_test.go",
	"client/schedules_example_test.go", "client/tasks_example_test.go", "client/workers_example_test.go",
}

// documents reads documentTrees. In a checkout it leaves out the files that git does not track: trying the
// examples leaves passwords and data in these folders.
func (r *release) documents(ctx context.Context) ([]file, error) {
	files, err := readTrees(r.root, documentTrees...)
	if err != nil || r.checkout.commit == "" {
		return files, err
	}
	list, err := output(ctx, r.root, nil, append([]string{"git", "ls-files", "-z", "--"}, documentTrees...)...)
	if err != nil {
		return nil, err
	}
	tracked := strings.Split(string(list), "\x00")
	return slices.DeleteFunc(files, func(f file) bool { return !slices.Contains(tracked, f.name) }), nil
}

// readTrees reads the named files and folders of dir, except hidden files.
func readTrees(dir string, trees ...string) ([]file, error) {
	var files []file
	source := os.DirFS(dir)
	for _, tree := range trees {
		err := fs.WalkDir(source, tree, func(name string, entry fs.DirEntry, err error) error {
			if err != nil || entry.IsDir() || strings.Contains(name, "/.") {
				return err
			}
			content, err := fs.ReadFile(source, name)
			f := plain(name, content)
			if strings.HasSuffix(name, ".sh") {
				f.mode = 0o755
			}
			files = append(files, f)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	return files, nil
}

// withFolders returns the files, each after the folders that it is in.
func withFolders(files []file) []file {
	var all []file
	seen := map[string]bool{".": true}
	var add func(file)
	add = func(f file) {
		if parent := path.Dir(f.name); !seen[parent] {
			add(file{name: parent, mode: fs.ModeDir | 0o755})
		}
		all, seen[f.name] = append(all, f), true
	}
	for _, f := range files {
		add(f)
	}
	return all
}

func writeTar(w io.Writer, files []file, modified time.Time) error {
	archive := tar.NewWriter(w)
	for _, f := range withFolders(files) {
		header := tar.Header{Name: f.name, Mode: int64(f.mode.Perm()), Uid: f.owner, Gid: f.owner, Size: int64(len(f.content)), ModTime: modified}
		if f.mode.IsDir() {
			header.Typeflag, header.Name = tar.TypeDir, f.name+"/"
		}
		if err := archive.WriteHeader(&header); err != nil {
			return err
		}
		if _, err := archive.Write(f.content); err != nil {
			return err
		}
	}
	return archive.Close()
}

func writeTarGz(w io.Writer, files []file, modified time.Time) error {
	compressed := gzip.NewWriter(w)
	return errors.Join(writeTar(compressed, files, modified), compressed.Close())
}

func writeZip(w io.Writer, files []file, modified time.Time) error {
	archive := zip.NewWriter(w)
	for _, f := range files {
		header := zip.FileHeader{Name: f.name, Method: zip.Deflate, Modified: modified}
		header.SetMode(f.mode)
		entry, err := archive.CreateHeader(&header)
		if err != nil {
			return err
		}
		if _, err := entry.Write(f.content); err != nil {
			return err
		}
	}
	return archive.Close()
}
