//go:build processes

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// securedChapters are those of docs/operation/security.md whose commands lead to something that runs. Each
// begins with nothing, but for "Users and passwords", which goes on with the broker before it.
var securedChapters = []string{"A secured broker in one command", "A secured cluster", "With certificates of your own", "Users and passwords", "Between nodes"}

// TestSecurityManual follows docs/operation/security.md as a new user does: it runs the commands as they are
// printed, but for addresses, and writes the files that the page shows.
func TestSecurityManual(t *testing.T) {
	t.Parallel()
	for _, program := range []string{"bash", "openssl"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip(err)
		}
	}
	file := filepath.Join("..", "..", "docs", "operation", "security.md")
	files := printedFiles(t, file)
	ran := map[string]int{}
	var r *reader
	for _, p := range readPrinted(t, file) {
		program, _, _ := strings.Cut(p.text, " ")
		if !p.aside || !slices.Contains(securedChapters, p.heading) || slices.Contains(elsewhere, program) {
			continue
		}
		if ran[p.heading]++; ran[p.heading] == 1 && p.heading != "Users and passwords" {
			if r != nil {
				r.leave()
			}
			r = newReader(t, files)
		} else if ran[p.heading] == 1 {
			r.env = append(r.env, "FANFOLD_BROKERS="+r.local)
		}
		t.Logf("%s:%d: %s", p.file, p.line, p.text)
		if err := r.run(p.text); err != nil {
			t.Fatalf("%s:%d: %s: %v", p.file, p.line, p.text, err)
		}
	}
	for _, heading := range securedChapters {
		if ran[heading] == 0 {
			t.Errorf("the chapter %q has no commands", heading)
		}
	}
}

var namedFile = regexp.MustCompile("`([a-z]+\\.properties)`")

// printedFiles are the files that a document shows, by the names that it gives them before.
func printedFiles(t *testing.T, file string) map[string]string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	name, inside := "", false
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		switch match := namedFile.FindStringSubmatch(line); {
		case line == "```properties":
			inside = true
		case strings.HasPrefix(line, "```"), strings.HasPrefix(line, "#") && !inside:
			name, inside = "", false
		case inside && name != "":
			files[name] += line + "\n"
		case !inside && match != nil:
			name = match[1]
		}
	}
	return files
}

// reader is somebody who tries what the manual says, in a folder of their own.
type reader struct {
	t        *testing.T
	dir      string
	env      []string
	printed  *strings.Replacer // gives addresses of this test for those that are printed
	local    string            // the address at which nobody has to log in
	password string
	brokers  []*proctest.Process
}

func newReader(t *testing.T, files map[string]string) *reader {
	t.Helper()
	r := &reader{t: t, dir: keptDir(t), password: "SECRET"}
	variable, err := proctest.Install(r.dir, "fanfold", processLimit())
	if err != nil {
		t.Skip(err)
	}
	free := func() (port string) {
		address, err := proctest.FreeAddress()
		if err != nil {
			t.Fatal(err)
		}
		return address[strings.LastIndex(address, ":"):]
	}
	public, local := free(), free()
	pairs := []string{"0.0.0.0:9092", "127.0.0.1" + public, "kafka.example:9092", "localhost" + public, "127.0.0.1:9091", "127.0.0.1" + local}
	pairs = append(pairs, "0.0.0.0:9094", "127.0.0.1"+free())
	for _, host := range []string{"a", "b", "c"} {
		for _, port := range []string{":9092", ":9093", ":9094"} {
			pairs = append(pairs, host+".example"+port, "127.0.0.1"+free())
		}
	}
	r.printed, r.local = strings.NewReplacer(pairs...), "127.0.0.1"+local
	r.env = []string{
		variable, "PATH=" + r.dir + string(filepath.ListSeparator) + os.Getenv("PATH"), "FANFOLD_HTTP_LISTEN=off",
		"FANFOLD_PROFILE_FILE=" + filepath.Join(r.dir, "profiles.toml"),
	}
	for name, text := range files {
		writeFile(t, filepath.Join(r.dir, name), r.printed.Replace(text))
	}
	return r
}

// run runs a command, and answers the question for a password. A broker goes on.
func (r *reader) run(text string) error {
	if !strings.Contains(text, "fanfold serve") {
		ctx, cancel := context.WithTimeout(r.t.Context(), time.Minute)
		defer cancel()
		for {
			cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", r.printed.Replace(text))
			cmd.Dir, cmd.Stdin = r.dir, strings.NewReader(r.password+"\n")
			cmd.Env = append(slices.Clip(r.env), "FANFOLD_PASSWORD="+r.password)
			out, err := cmd.CombinedOutput()
			if err == nil {
				return nil
			}
			if !strings.Contains(text, "cluster status") || !pause(ctx, 100*time.Millisecond) { // a new cluster is not well at once
				return fmt.Errorf("%w\n%s", err, out)
			}
		}
	}
	if !strings.Contains(text, "--seeds") {
		r.serve(text, "fanfold-data")
	} else {
		for id, host := range []string{"a", "b", "c"} {
			node := strings.NewReplacer("--node-id 1", fmt.Sprint("--node-id ", id+1), "node-1", fmt.Sprint("node-", id+1), "listen a.example", "listen "+host+".example")
			r.serve(node.Replace(text), fmt.Sprint("data-", id+1))
		}
	}
	ctx, cancel := context.WithTimeout(r.t.Context(), readyWithin)
	defer cancel()
	for _, broker := range r.brokers {
		if err := broker.Await(ctx, func(out string) bool { return strings.Contains(out, "Ctrl-C stops it.") }); err != nil {
			return err
		}
		if match := regexp.MustCompile(`(?m)^  sasl\.password=(.*)$`).FindStringSubmatch(broker.Stdout()); match != nil {
			r.password = match[1]
		}
	}
	return nil
}

func (r *reader) serve(text, data string) {
	r.brokers = append(r.brokers, startProgram(r.t, proctest.Options{
		Via: []string{"bash", "-c", "exec " + r.printed.Replace(text)}, Dir: r.dir, Limit: processLimit(),
		Env: append(slices.Clip(r.env), "FANFOLD_LOG_DIRS="+filepath.Join(r.dir, data)),
	}))
}

func (r *reader) leave() {
	for _, broker := range r.brokers {
		broker.Kill()
	}
}
