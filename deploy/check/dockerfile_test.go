package check

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/moby/buildkit/frontend/dockerfile/instructions"
	"github.com/moby/buildkit/frontend/dockerfile/linter"
	"github.com/moby/buildkit/frontend/dockerfile/parser"
)

// image reads the Dockerfile as a builder does, with its linter.
func image(t *testing.T) (instructions.Stage, map[string]string) {
	t.Helper()
	f, err := os.Open("../Dockerfile")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	parsed, err := parser.Parse(f)
	if err != nil {
		t.Fatal(err)
	}
	warn := func(rule, description, _, text string, _ []parser.Range) {
		t.Errorf("%s: %s (%s)", rule, text, description)
	}
	stages, _, err := instructions.Parse(parsed.AST, linter.New(&linter.Config{Warn: warn}))
	if err != nil {
		t.Fatal(err)
	}
	for _, w := range parsed.Warnings {
		t.Error(w.Short)
	}
	last := stages[len(stages)-1]
	environment := map[string]string{}
	for _, c := range last.Commands {
		if env, ok := c.(*instructions.EnvCommand); ok {
			for _, pair := range env.Env {
				environment[pair.Key] = pair.Value
			}
		}
	}
	return last, environment
}

func TestDockerfile(t *testing.T) {
	last, environment := image(t)
	equal(t, "the image's base", last.BaseName, "scratch")
	values := settings(t, environment)
	equal(t, "the data directory", values["log.dirs"], "/data")
	if !strings.Contains(read(t, "../Dockerfile"), "ca-certificates.crt /etc/ssl/certs/\n") {
		t.Error("the image has no root certificates where Go looks for them")
	}
	user, entry, args := "", []string(nil), []string(nil)
	for _, c := range last.Commands {
		switch c := c.(type) {
		case *instructions.UserCommand:
			user = c.User
		case *instructions.EntrypointCommand:
			entry = c.CmdLine
		case *instructions.CmdCommand:
			args = c.CmdLine
		case *instructions.HealthCheckCommand:
			if !slices.Equal(c.Health.Test, []string{"CMD", "/fanfold", "health"}) {
				t.Errorf("health check %q", c.Health.Test)
			}
		}
	}
	if user != "65532:65532" || !slices.Equal(entry, []string{"/fanfold"}) || !slices.Equal(args, []string{"serve"}) {
		t.Errorf("user %s, entrypoint %q, command %q", user, entry, args)
	}
}

// TestBinaryAloneServes runs the program as README.md runs the image: in a root directory
// that holds nothing else, as a user that has no name. Its health check is not told that
// the node has TLS.
func TestBinaryAloneServes(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("changing the root directory needs root")
	}
	_, environment := image(t)
	root := t.TempDir()
	if err := os.Chmod(filepath.Dir(root), 0o755); err != nil {
		t.Fatal(err)
	}
	program, err := os.ReadFile(binary)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(root, "fanfold"), program, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(root, "data"), 0o750); err != nil {
		t.Fatal(err)
	}
	if err := os.Chown(filepath.Join(root, "data"), 65532, 65532); err != nil {
		t.Fatal(err)
	}
	// The ports are the machine's own, and may be in use.
	environment["FANFOLD_LISTENERS"], environment["FANFOLD_HTTP_LISTEN"] = "127.0.0.1:0", "127.0.0.1:0"
	_, command, _ := strings.Cut(read(t, "../README.md"), "fanfold:local \\\n  serve ")
	command, _, _ = strings.Cut(command, "\n")
	environment["FANFOLD_HTTP_SSL_KEYSTORE_LOCATION"] = "/data/security/server.pem" // as at an open address
	node := contained(t, root, environment, append([]string{"serve"}, strings.Fields(command)...)...)
	out, err := node.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := node.Start(); err != nil {
		t.Fatal(err)
	}
	said := awaitText(t, out, "Ctrl-C stops it.")
	_, http, _ := strings.Cut(said, "https://")
	http, _, _ = strings.Cut(http, "/")
	if out, err := contained(t, root, map[string]string{"FANFOLD_HTTP_LISTEN": http}, "health").CombinedOutput(); err != nil || string(out) != "ready\n" {
		t.Errorf("health: %v, %s", err, out)
	}
	password := read(t, filepath.Join(root, "data", "security", "admin-password"))
	if strings.Contains(said, strings.TrimSpace(password)) {
		t.Error("the password is in the container's log")
	}
	if err := node.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := node.Wait(); err != nil {
		t.Errorf("after SIGTERM: %v", err)
	}
	entries, err := os.ReadDir(root)
	if err != nil || len(entries) != 2 {
		t.Errorf("files beside the data directory: %v, %v", entries, err)
	}
}

// contained is the program in a root directory of its own.
func contained(t *testing.T, root string, environment map[string]string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), "/fanfold", args...)
	cmd.Dir, cmd.Env, cmd.Stderr = "/", []string{}, nil
	for name, value := range environment {
		cmd.Env = append(cmd.Env, name+"="+value)
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Chroot: root, Credential: &syscall.Credential{Uid: 65532, Gid: 65532, NoSetGroups: false}}
	return cmd
}
