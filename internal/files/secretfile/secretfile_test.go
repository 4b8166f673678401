package secretfile

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

func TestWrite(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "password")
	if err := os.WriteFile(path, []byte("a longer one"), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(path, 0o644); err != nil { // whatever the umask is
		t.Fatal(err)
	}
	if before, err := os.Stat(path); err != nil || runtime.GOOS != "windows" && !Shared(before) {
		t.Errorf("a file of mode 0644 is not shared: %v", err)
	}
	if err := Write(path, []byte("secret")); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(path)
	if err != nil || string(got) != "secret" {
		t.Errorf("it has %q, %v", got, err)
	}
	if info, err := os.Stat(path); err != nil || Shared(info) {
		t.Errorf("others can read it: %v, %v", info.Mode(), err)
	}
	if err := Write(filepath.Join(dir, "none", "password"), nil); err == nil {
		t.Error("it wrote into a folder that does not exist")
	}
	// Nothing is left behind by a write that fails at its end.
	if err := os.Mkdir(filepath.Join(dir, "folder"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := Write(filepath.Join(dir, "folder"), []byte("secret")); err == nil {
		t.Error("it replaced a folder")
	}
	if names, err := os.ReadDir(dir); err != nil || len(names) != 2 {
		t.Errorf("files: %v, %v", names, err)
	}
}

func TestWriteThroughALink(t *testing.T) {
	dir := t.TempDir()
	path, link := filepath.Join(dir, "password"), filepath.Join(dir, "link")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(path, link); err != nil {
		t.Skip(err)
	}
	if err := Write(link, []byte("secret")); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Lstat(link); err != nil || info.Mode()&os.ModeSymlink == 0 {
		t.Errorf("the link is gone: %v, %v", info, err)
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != "secret" {
		t.Errorf("the file has %q, %v", got, err)
	}
}
