//go:build unix

package worker

import (
	"bytes"
	"fmt"
	"runtime"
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
	kinds := map[int]string{8 << 20: "-f"}
	if runtime.GOOS == "linux" {
		kinds[0] = "-p"
		kinds[100_000] = "-p"
	}
	for size, kind := range kinds {
		job := &client.Message{Value: bytes.Repeat([]byte("x"), size)}
		var out strings.Builder
		command := fmt.Sprintf(`test %s /dev/stdin && ls "$TMPDIR" && wc -c`, kind)
		err = runJob(t.Context(), g, command, job, nil, &out, &out)
		if got := strings.TrimSpace(out.String()); err != nil || got != fmt.Sprint(size) {
			t.Errorf("with %d bytes, the command printed %q, and ended with %v", size, got, err)
		}
	}
}
