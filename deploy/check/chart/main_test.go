package chart

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const chartDir = "../../chart"

var binary = flag.String("binary", "", "the program to test; empty: build it")

// home stands in for the user's home, so that no tool finds a real cluster.
var home string

func TestMain(m *testing.M) {
	flag.Parse()
	if err := runTests(m); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func runTests(m *testing.M) (err error) {
	if home, err = os.MkdirTemp("", "fanfold-chart-"); err != nil {
		return err
	}
	defer os.RemoveAll(home)
	// Pods get hard links to the program, so it has to be on their file system.
	program := filepath.Join(home, "fanfold")
	get := exec.CommandContext(context.Background(), "cp", *binary, program)
	if *binary == "" {
		get = exec.CommandContext(context.Background(), "go", "build", "-C", "../../..", "-o", program, "./cmd/fanfold")
		get.Env = append(os.Environ(), "CGO_ENABLED=0")
	}
	if _, err := output(get); err != nil {
		return err
	}
	*binary = program
	m.Run()
	return nil
}

// tool prepares a command that has nothing of the caller's environment but PATH.
func tool(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + home, "KUBECONFIG=" + filepath.Join(home, "kubeconfig")}
	return cmd
}

func output(cmd *exec.Cmd) (string, error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", cmd, err, out, &stderr)
	}
	return string(out), err
}

func succeed(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := output(tool(t.Context(), name, args...))
	must(t, err)
	return out
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func contains(t *testing.T, text, part string) {
	t.Helper()
	must(t, lacks(text, part))
}

func lacks(text, part string) error {
	if !strings.Contains(text, part) {
		return fmt.Errorf("%q is missing in:\n%s", part, text)
	}
	return nil
}

func example(name string) string {
	return "--values=" + filepath.Join(chartDir, "examples", name+".yaml")
}
