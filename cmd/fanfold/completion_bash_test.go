//go:build processes

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// bashCompletes is what bash, which has loaded nothing else, offers for a line. Words are
// parted as bash does it before it asks.
const bashCompletes = `
source <(fanfold completion bash)
complete() { echo "$@"; }
COMP_LINE=$1 COMP_POINT=${#1} COMP_TYPE=9 COLUMNS=200
shift
COMP_WORDS=("$@") COMP_CWORD=$(($# - 1))
__start_fanfold
printf '%s\n' "${COMPREPLY[@]}"`

func TestCompletionInABareBash(t *testing.T) {
	t.Parallel()
	bash, err := exec.LookPath("bash")
	if err != nil {
		t.Skip("there is no bash")
	}
	cluster := newBroker(t, kfake.SeedTopics(1, "orders"))
	dir := t.TempDir()
	variable, err := proctest.Install(dir, "fanfold", time.Minute)
	if err != nil {
		t.Skip(err)
	}
	for _, name := range []string{"a.csv", "b.txt", "c d/x"} {
		writeFile(t, filepath.Join(dir, name), "")
	}
	for _, c := range []struct {
		line  string
		words string // parted by |
		want  string
	}{
		{"fanfold clus", "fanfold|clus", "cluster\n"},
		{"fanfold  topic describe ", "fanfold|topic|describe|", "orders\n"},
		{"fanfold topic create x -c retention.m", "fanfold|topic|create|x|-c|retention.m", "retention.ms=\n"},
		{"fanfold --brokers=127.0.0.1:1 produce x -z=zst", "fanfold|--brokers|=|127.0.0.1|:|1|produce|x|-z|=|zst", "zstd\n"},
		{"fanfold produce x -z=", "fanfold|produce|x|-z|=", "none\n"},
		{"fanfold group reset-offsets g --from-file ", "fanfold|group|reset-offsets|g|--from-file|", "c d\na.csv\n"},
		{"fanfold consume orders --rebuild ", "fanfold|consume|orders|--rebuild|", "c d\n"},
	} {
		args := append([]string{"--norc", "--noprofile", "-c", bashCompletes, "bash", c.line}, strings.Split(c.words, "|")...)
		cmd := exec.Command(bash, args...)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), variable, "FANFOLD_BROKERS="+cluster.ListenAddrs()[0], "PATH="+dir+string(filepath.ListSeparator)+os.Getenv("PATH"))
		out, err := cmd.CombinedOutput()
		if err != nil || !strings.Contains("\n"+string(out), "\n"+c.want) || strings.Contains(string(out), "not found") {
			t.Errorf("%s: %v, %q; want %q", c.line, err, out, c.want)
		}
	}
}
