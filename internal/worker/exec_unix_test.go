//go:build unix

package worker

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/client"
)

// If the input were a pipe, the worker would still be writing it while the command runs, and could die halfway.
func TestCommandHasItsWholeInputWhenItStarts(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	g, err := startGuard()
	if err != nil {
		t.Fatal(err)
	}
	defer g.close()
	job := &client.Message{Value: bytes.Repeat([]byte("x"), 1<<20)}
	var out strings.Builder
	err = runJob(t.Context(), g, `test -f /dev/stdin && ls "$TMPDIR" && wc -c`, job, nil, &out, &out)
	if got := strings.TrimSpace(out.String()); err != nil || got != fmt.Sprint(len(job.Value)) {
		t.Errorf("the command printed %q, and ended with %v", got, err)
	}
}
